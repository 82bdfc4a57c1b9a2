# A job for a Sidekiq worker, and as a program its producer; see queues.py.
# Sidekiq keeps no results, so the job pushes its own to a list.
ENV["REDIS_URL"] = ENV.fetch("QUEUE_URL")
require "sidekiq"

IN_FLIGHT = 50

class Double
  include Sidekiq::Worker

  def perform(number)
    File.write(ENV.fetch("QUEUE_LEDGER"), "#{number}\n", mode: "a")
    Sidekiq.redis { |redis| redis.rpush("results", 2 * number) }
  end
end

unless Sidekiq.server?
  $stdout.sync = true
  take = -> { Sidekiq.redis { |redis| redis.blpop("results", timeout: 0) }.last.to_i }
  $stdin.each_line do |line|
    numbers = Range.new(*line.split.map(&:to_i), true).to_a
    results = []
    numbers.each_with_index do |number, sent|
      results << take.call if sent >= IN_FLIGHT
      Double.perform_async(number)
    end
    results << take.call while results.size < numbers.size
    abort "wrong results" unless results.sort == numbers.map { |number| 2 * number }
    puts "done"
  end
end
