# Sidekiq: its worker if `sidekiq` requires this file, else a producer. tests/it/failovers/programs.rs describes the settings
# and the reports.

require "sidekiq"

def report(kind, what)
  $stdout.syswrite("@ #{(Time.now.to_f * 1000).to_i} #{kind} #{what.to_s.split.join(" ")}\n")
end

addresses = ENV["ADDRESSES"].split(",").map { |address| address.split(":").then { |host, port| {host: host, port: port.to_i} } }
settings = if ENV["WAY"] == "sentinel"
  {url: "redis://mymaster/#{ENV["DATABASE"]}", sentinels: addresses, role: :master}
else
  {url: "redis://#{ENV["ADDRESSES"]}/#{ENV["DATABASE"]}"}
end
Redis.silence_deprecations = true
Sidekiq.redis = settings
Sidekiq.logger.level = Logger::WARN
Sidekiq.error_handlers << ->(error, _context) { report("error", error.inspect) }

class Job
  include Sidekiq::Worker

  def perform(number)
    report("done", number)
  end
end

unless Sidekiq.server?
  (1..).each do |number|
    begin
      Job.perform_async(number)
      report("acked", number)
    rescue => error
      report("error", error.inspect)
    end
    sleep ENV["PAUSE_MS"].to_f / 1000
  end
end
