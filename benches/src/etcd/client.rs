//! The calls of etcd's gRPC interface.

use std::net::SocketAddr;

use anyhow::{Context, ensure};
use futures_util::{StreamExt, stream};
use prost::Message;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Streaming};
use tonic_prost::ProstCodec;

use super::messages::{
    COMPARE_VALUE, Compare, PutRequest, PutResponse, RangeRequest, RangeResponse, RequestOp, StatusRequest,
    StatusResponse, TxnRequest, TxnResponse, WatchCreateRequest, WatchRequest, WatchResponse,
};
use crate::callers::Store;
use crate::keyspace::{self, KEYS};

/// The state of a member.
pub(super) async fn status(member: SocketAddr) -> anyhow::Result<StatusResponse> {
    call(&mut connect(member).await?, "/etcdserverpb.Maintenance/Status", StatusRequest {}).await
}

/// How many keys of the keyspace there are.
pub(super) async fn count(member: SocketAddr) -> anyhow::Result<u64> {
    let [key, range_end] = [0, KEYS].map(|number| keyspace::key(number).into_bytes());
    let found = range(&mut connect(member).await?, RangeRequest { key, range_end, count_only: true }).await?;
    Ok(u64::try_from(found.count)?)
}

/// Opens an HTTP/2 connection.
pub(super) async fn connect(member: SocketAddr) -> anyhow::Result<Grpc<Channel>> {
    let endpoint = Endpoint::from_shared(format!("http://{member}"))?;
    Ok(Grpc::new(endpoint.connect().await.with_context(|| format!("connecting to {member}"))?))
}

async fn call<Q, A>(connection: &mut Grpc<Channel>, path: &str, question: Q) -> anyhow::Result<A>
where
    Q: Message + 'static,
    A: Message + Default + 'static,
{
    connection.ready().await?;
    let answer = connection.unary(Request::new(question), path.parse()?, ProstCodec::default()).await;
    Ok(answer.with_context(|| path.to_owned())?.into_inner())
}

async fn range(connection: &mut Grpc<Channel>, request: RangeRequest) -> anyhow::Result<RangeResponse> {
    call(connection, "/etcdserverpb.KV/Range", request).await
}

impl Store for Grpc<Channel> {
    type Watch = Streaming<WatchResponse>;

    async fn put(&mut self, key: &str, value: &[u8]) -> anyhow::Result<()> {
        let request = PutRequest { key: key.into(), value: value.into() };
        call(self, "/etcdserverpb.KV/Put", request).await.map(|PutResponse {}| ())
    }

    async fn get(&mut self, key: &str) -> anyhow::Result<Option<Vec<u8>>> {
        let found =
            range(self, RangeRequest { key: key.into(), range_end: vec![], count_only: false }).await?;
        Ok(found.kvs.into_iter().find(|item| item.key == key.as_bytes()).map(|item| item.value))
    }

    async fn transact(&mut self, keys: [&str; 2], value: &[u8]) -> anyhow::Result<bool> {
        let compare = vec![Compare { target: COMPARE_VALUE, key: keys[0].into(), value: value.into() }];
        let put = |key: &str| RequestOp { put: Some(PutRequest { key: key.into(), value: value.into() }) };
        let request = TxnRequest { compare, success: keys.map(put).into() };
        call(self, "/etcdserverpb.KV/Txn", request).await.map(|TxnResponse { succeeded }| succeeded)
    }

    async fn watch(&mut self, key: &str) -> anyhow::Result<Self::Watch> {
        let create = WatchRequest { create: Some(WatchCreateRequest { key: key.into() }) };
        let requests = Request::new(stream::iter([create]).chain(stream::pending()));
        self.ready().await?;
        let answers = self.streaming(requests, "/etcdserverpb.Watch/Watch".parse()?, ProstCodec::default());
        let mut watch: Self::Watch = answers.await?.into_inner();
        ensure!(watch.message().await?.is_some_and(|first| first.created), "etcd has opened no watch");
        Ok(watch)
    }

    async fn next_values(watch: &mut Self::Watch) -> anyhow::Result<Vec<Vec<u8>>> {
        let events = watch.message().await?.context("etcd has ended the watch")?.events;
        Ok(events.into_iter().filter_map(|event| Some(event.kv?.value)).collect())
    }
}
