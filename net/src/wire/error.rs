//! Why the bytes of a handshake message cannot be read.

/// The version of the layout of handshake messages.
pub const HANDSHAKE_VERSION: u16 = 0;

/// The peer sent bytes that are not a handshake message. The connection is closed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("byte {at} of a handshake message: {fault}")]
pub struct HandshakeError {
    /// Position in the message.
    pub at: usize,
    /// What is wrong there.
    pub fault: HandshakeFault,
}

/// What can be wrong with a handshake message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HandshakeFault {
    /// The sender is not a node: the magic is wrong.
    #[error("no node starts with '{}'", .0.escape_ascii())]
    Magic([u8; 4]),
    /// The length is below the header's, above the limit, or no multiple of 16.
    #[error("a message cannot be {0} bytes long")]
    Length(u32),
    /// Damaged on the way.
    #[error("the checksum is {stored:08x}, the bytes give {computed:08x}")]
    Checksum {
        /// As the header says.
        stored: u32,
        /// As the bytes say.
        computed: u32,
    },
    /// A node of another build.
    #[error("handshake version {0}, this node speaks {HANDSHAKE_VERSION}")]
    Version(u16),
    /// No message of this version has this number.
    #[error("no message has the kind {0}")]
    Kind(u16),
    /// The message ends within a field.
    #[error("{0} ends early")]
    Short(&'static str),
    /// A field holds what it must not hold.
    #[error("{0} is not possible")]
    Value(&'static str),
    /// Something follows the last field.
    #[error("something follows the message")]
    Trailing,
}
