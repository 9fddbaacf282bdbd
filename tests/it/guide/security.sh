run 'openssl rand'
run echo
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=node -addext subjectAltName=IP:10.0.0.1 -addext basicConstraints=CA:FALSE \
    -keyout /etc/ringraft/node.key -out /etc/ringraft/node.pem 2>/dev/null
start 'ringraft serve'
for id in 2 3; do node $id --secret-file /etc/ringraft/secret --password-file /etc/ringraft/password; done
ringraft status --target 10.0.0.1:6101 --password-file /etc/ringraft/password --tls-ca /etc/ringraft/node.pem --wait 2m

redis-cli() { command redis-cli -e -h 10.0.0.1 -p 6101 --tls --cacert /etc/ringraft/node.pem "$@"; }
REDISCLI_AUTH='a long password' run 'redis-cli config set requirepass'
export REDISCLI_AUTH=NEW
redis-cli acl setuser default '>OLD'
for _ in 1 2 3 4 5; do run 'redis-cli acl'; done
redis-cli --user shop --pass OTHER set shop:1 yes
