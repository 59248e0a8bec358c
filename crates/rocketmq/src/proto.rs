//! The protocol's messages, its client and its server, generated from `proto/`.
#![allow(missing_docs, clippy::all, clippy::pedantic, reason = "generated")]

use std::marker::PhantomData;

use tonic::codec::{BufferSettings, Codec};
use tonic_prost::{ProstDecoder, ProstEncoder};

tonic::include_proto!("apache.rocketmq.v2");

/// Initial size of the two buffers of a call. Most responses and all acknowledgements fit; a buffer grows as needed.
const BUFFER_BYTES: usize = 512;
/// Items of a stream are passed to HTTP/2 in chunks of about this size.
const CHUNK_BYTES: usize = 32 << 10;

/// The Protocol Buffers codec of all calls. The default codec allocates 16 KiB per call.
pub(crate) struct SmallBufferCodec<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for SmallBufferCodec<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T, U> Codec for SmallBufferCodec<T, U>
where
    T: prost::Message + Send + 'static,
    U: prost::Message + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = ProstDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::new(BufferSettings::new(BUFFER_BYTES, CHUNK_BYTES))
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::new(BufferSettings::new(BUFFER_BYTES, CHUNK_BYTES))
    }
}
