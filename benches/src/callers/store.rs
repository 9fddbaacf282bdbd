//! What a load asks of a store, and how a [`Map`] answers it.

use ringraft::map::Watch;
use ringraft::{Batch, Map};

/// A connection to a key-value store. Its clones share it.
pub(crate) trait Store: Clone + Send + 'static {
    /// An open watch.
    type Watch;

    /// Gives a key a value.
    fn put(&mut self, key: &str, value: &[u8]) -> impl Future<Output = anyhow::Result<()>> + Send;

    /// Reads a key linearizably.
    fn get(&mut self, key: &str) -> impl Future<Output = anyhow::Result<Option<Vec<u8>>>> + Send;

    /// Gives both keys `value` if the first has it, and says whether it had.
    fn transact(
        &mut self,
        keys: [&str; 2],
        value: &[u8],
    ) -> impl Future<Output = anyhow::Result<bool>> + Send;

    /// Watches a key from now on.
    async fn watch(&mut self, key: &str) -> anyhow::Result<Self::Watch>;

    /// The values in the next message of a watch.
    async fn next_values(watch: &mut Self::Watch) -> anyhow::Result<Vec<Vec<u8>>>;
}

impl Store for Map {
    type Watch = Watch;

    async fn put(&mut self, key: &str, value: &[u8]) -> anyhow::Result<()> {
        Ok(Map::put(self, key, value).await?)
    }

    async fn get(&mut self, key: &str) -> anyhow::Result<Option<Vec<u8>>> {
        Ok(Map::get(self, key).await?)
    }

    async fn transact(&mut self, [first, second]: [&str; 2], value: &[u8]) -> anyhow::Result<bool> {
        Ok(self.commit(Batch::new().require(first, value).put(first, value).put(second, value)).await?)
    }

    async fn watch(&mut self, key: &str) -> anyhow::Result<Watch> {
        Ok(Map::watch(self, key, self.revision().await?))
    }

    async fn next_values(watch: &mut Watch) -> anyhow::Result<Vec<Vec<u8>>> {
        Ok(watch.recv().await?.changes.into_iter().filter_map(|(_, value)| value).collect())
    }
}
