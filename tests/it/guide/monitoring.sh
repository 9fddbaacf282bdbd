empty_node 10.0.0.1
for _ in 1 2 3; do run redis-cli; done
