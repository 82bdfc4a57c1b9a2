require "./settings"

class Work
  include Sidekiq::Worker

  def perform(number)
    sleep 0.02
    File.write("ledger", "#{number} #{Time.now.to_f}\n", mode: "a")
  end
end

unless Sidekiq.server?
  $stdout.sync = true
  $stdin.each_line do |line|
    Work.perform_async(line.to_i)
    puts "stored"
  rescue StandardError => e
    warn e.inspect
    puts "failed"
  end
end
