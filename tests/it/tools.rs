//! What tools ask a node.
