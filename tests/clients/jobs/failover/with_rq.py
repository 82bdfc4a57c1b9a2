import feed
from rq import Retry
from settings import queue

feed.produce(lambda number: queue.enqueue(feed.work, number, retry=Retry(max=3)))
