//! The records that a case produces.

const COMPRESSIBLE_RECORD_BYTES: usize = 1_024;
/// Far more than a batch holds, so that records rarely repeat within a batch.
const COMPRESSIBLE_RECORD_COUNT: usize = 4_096;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Payload {
    /// Random capital letters, not compressed.
    Random { bytes: u64 },
    /// 1 KiB of events in JSON. `codec` is the producer's `compression.type`.
    Compressible { codec: &'static str },
}

impl Payload {
    /// Bytes of a record's value before compression.
    pub fn record_bytes(self) -> u64 {
        match self {
            Payload::Random { bytes } => bytes,
            Payload::Compressible { .. } => COMPRESSIBLE_RECORD_BYTES as u64,
        }
    }
}

/// Returns the values of [`Payload::Compressible`], one per line: fixed keys with varying values. Deterministic.
pub fn compressible_records() -> String {
    const STATES: [&str; 4] = ["created", "paid", "shipped", "returned"];
    let mut state = 1_u64;
    let mut next = |limit: u64| {
        // Knuth's linear congruential generator of MMIX.
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) % limit
    };
    let mut lines = String::new();
    for _ in 0..COMPRESSIBLE_RECORD_COUNT {
        let mut record = String::new();
        while record.len() < COMPRESSIBLE_RECORD_BYTES {
            let (order, customer, cents) = (next(1_000_000_000), next(100_000), next(10_000));
            let status = STATES[next(4) as usize];
            record += &format!(r#"{{"order":{order},"customer":"c-{customer}","status":"{status}","cents":{cents}}},"#);
        }
        lines += &record[..COMPRESSIBLE_RECORD_BYTES];
        lines.push('\n');
    }
    lines
}
