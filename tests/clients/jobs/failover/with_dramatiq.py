import feed
from settings import dramatiq


@dramatiq.actor
def work(number):
    feed.work(number)


if __name__ == "__main__":
    feed.produce(work.send)
