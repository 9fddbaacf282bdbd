# first_steps.rs checks the replies and the kill.
leave cargo alias 'kill -9' 'redis-cli -p 6101 incr'

start 'ringraft serve'
await redis-cli -p 6101 ping
end $!

start 'ringraft dev'
await ringraft status --check --target 127.0.0.1:6301
for _ in 1 2 3 4; do run redis-cli; done
run 'ringraft status'
run redis-benchmark -n 10000
run 'ringraft bench' --duration 1s --keys 1000
