empty_node 127.0.0.1
run 'ringraft balance status'
run 'ringraft balance off'
for words in ls split split merge; do run "ringraft group $words"; done
run 'ringraft balance on'
