empty_node 127.0.0.1
redis
for _ in 1 2 3 4; do run 'ringraft bench' --duration 500ms --warmup 0s --keys 1000; done
run 'ringraft bench --sweep' --duration 300ms --warmup 0s --keys 1000 --sweep-factor 10
run 'ringraft bench --load --command' --duration 500ms --warmup 0s --keys 1000
for flag in --value --ycsb --runs --save --save; do run "ringraft bench $flag" --requests 500 --warmup 0s --keys 1000; done
run 'ringraft bench --merge'
[[ -s all.html && -s out.html && -s sweep.html ]]
