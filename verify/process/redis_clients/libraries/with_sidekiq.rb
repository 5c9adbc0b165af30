# Sidekiq: the jobs for the workers, and the producer's checks.

require "sidekiq"
require "sidekiq/api"

JOBS = 200
WAIT_SECONDS = 90

Redis.silence_deprecations = true
Sidekiq.options[:poll_interval_average] = 0.5

# Appends its argument, its worker's node and the time to a list.
class Report
  include Sidekiq::Worker

  def perform(argument)
    Sidekiq.redis { |store| store.rpush("reports", [argument, ENV["NODE_NUMBER"], Time.now.to_f].to_json) }
  end
end

# Fails in its first attempts. It is retried once.
class Flaky < Report
  sidekiq_options retry: 1
  sidekiq_retry_in { 1 }

  def perform(name, failures)
    attempt = Sidekiq.redis { |store| store.incr(name) }
    raise "planned" if attempt <= failures

    super([name, attempt])
  end
end

def next_report
  JSON.parse(Sidekiq.redis { |store| store.blpop("reports", timeout: WAIT_SECONDS) }.fetch(1))
end

def expect(found, wanted)
  raise "found #{found.inspect} instead of #{wanted.inspect}" unless found == wanted
end

def wait_until(what)
  deadline = Time.now + WAIT_SECONDS
  until yield
    raise "timed out waiting until #{what}" if Time.now > deadline

    sleep 0.1
  end
end

unless Sidekiq.server?
  %w[1 2].each do |node|
    Report.set(queue: "node#{node}").perform_async("routed")
    expect next_report.take(2), ["routed", node]
  end

  Sidekiq::Client.push_bulk("class" => Report, "args" => JOBS.times.map { |number| [number] })
  expect JOBS.times.map { next_report.first }.sort, JOBS.times.to_a

  sent = Time.now.to_f
  Report.perform_in(1, "delayed")
  argument, _, time = next_report
  expect [argument, time >= sent + 1], ["delayed", true]

  Flaky.perform_async("retried", 1)
  dead = Flaky.perform_async("doomed", 2)
  expect next_report.first, ["retried", 2]
  wait_until("the job is dead") { Sidekiq::DeadSet.new.size == 1 }
  Sidekiq::DeadSet.new.find_job(dead).retry
  expect next_report.first, ["doomed", 3]

  wait_until("the workers report their failures") { Sidekiq::Stats.new.failed == 3 }
  stats = Sidekiq::Stats.new
  expect [stats.enqueued, stats.scheduled_size, stats.retry_size, Sidekiq::ProcessSet.new.size], [0, 0, 0, 2]
  puts "Sidekiq #{Sidekiq::VERSION}: queues, bulk pushes, scheduled jobs, retries, dead set, statistics"
end
