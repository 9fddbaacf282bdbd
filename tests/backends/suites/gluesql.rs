//! The tests that GlueSQL has for its storages.

use gluesql_core::prelude::Glue;
use gluesql_test_suite::*;

use crate::Backend;
use crate::storage::MapStorage;

struct MapTester {
    glue: Glue<MapStorage>,
    _backend: Backend,
}

impl Tester<MapStorage> for MapTester {
    fn new(_name: &str) -> MapTester {
        let backend = Backend::new();
        MapTester { glue: Glue::new(MapStorage::new(backend.map.clone())), _backend: backend }
    }

    fn get_glue(&mut self) -> &mut Glue<MapStorage> {
        &mut self.glue
    }
}

generate_store_tests!(test, MapTester);
generate_alter_table_tests!(test, MapTester);
generate_index_tests!(test, MapTester);
generate_transaction_tests!(test, MapTester);
generate_alter_table_index_tests!(test, MapTester);
generate_transaction_alter_table_tests!(test, MapTester);
generate_transaction_index_tests!(test, MapTester);
generate_metadata_index_tests!(test, MapTester);
