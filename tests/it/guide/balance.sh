empty_node 127.0.0.1
run 'ringraft balance status'
run 'ringraft balance off'
run 'ringraft balance on'
