openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=cache -addext subjectAltName=DNS:cache.example -addext basicConstraints=CA:FALSE \
    -keyout cache.key -out cache.pem 2>/dev/null
cp --remove-destination cache.pem /etc/ssl/certs/ca-certificates.crt
redis --appendonly yes --appendfsync always --tls-port 6380 --tls-cert-file "$PWD/cache.pem" --tls-key-file "$PWD/cache.key" --tls-auth-clients no
redis-cli mset a 1 b 2
redis-cli hset h field value
redis-cli --rdb dump.rdb
gzip -k dump.rdb
zstd -q dump.rdb

run 'ringraft import dump.rdb --check'
run 'ringraft import --from rediss://cache.example:6380 --scan --check'
for words in 'ringraft import '{'dump.rdb --target',/var/lib/redis,dump.rdb.gz,--from} zstdcat; do
    empty_node 127.0.0.1
    run "$words"
    has_keys 127.0.0.1 3
done

redis-cli acl setuser shop on '>word' '~shop:*' +@all
redis-cli acl list >users.acl
run 'ringraft import users.acl'
redis-cli -p 6101 --user shop --pass word set shop:1 yes

rm dump.rdb
run 'ringraft export --for redis --out dump.rdb --target'
run 'ringraft export --for valkey'
rm dump.rdb
ringraft backup --out monday
# The page's /backup would have to be made outside the namespaces.
take 'ringraft export --for redis --out dump.rdb --from'
eval "${command/\/backup\//}"
ringraft import dump.rdb --check
