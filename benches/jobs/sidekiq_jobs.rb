# Prints how many empty jobs a second one Sidekiq worker finishes. benches/jobs/run gives the settings.

require "sidekiq"

JOBS = 8000
ENDS = []
Redis.silence_deprecations = true
Sidekiq.logger.level = Logger::ERROR

class Empty
  include Sidekiq::Worker

  def perform
    return if ENDS.push(Process.clock_gettime(Process::CLOCK_MONOTONIC)).size < JOBS
    $stdout.syswrite("#{((JOBS - 1) / (ENDS.last - ENDS.first)).round}\n")
    exit!(0)
  end
end

Sidekiq::Client.push_bulk("class" => Empty, "queue" => ENV["QUEUE"], "args" => [[]] * JOBS)
