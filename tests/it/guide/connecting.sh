leave 'cargo build' 'cargo run' # tests/it/failovers runs the page's clients and its HAProxy
