//! Fuzz target for the frames of RocketMQ's remoting protocol, which a node decodes before a client is authenticated.
//!
//! The decoder may not panic or hang. What it accepts must survive encoding and decoding unchanged.

use duolog_rocketmq::reencode_remoting_frame;

use crate::seeds::Seed;

const JSON: u8 = 0;
const BINARY: u8 = 1;

/// Decodes an input as a frame, and as the rest of a frame whose length field is correct.
///
/// # Panics
/// If the codec panics or changes a frame.
pub fn run(input: &[u8]) {
    let with_length = sized(input.get(4..).unwrap_or_default());
    for frame in [input, with_length.as_slice()] {
        if let Some(encoded) = reencode_remoting_frame(frame) {
            assert_eq!(reencode_remoting_frame(&encoded), Some(encoded));
        }
    }
}

/// Inputs of the target.
#[must_use]
pub fn seeds() -> Vec<Seed> {
    let json = [
        (
            "java-send",
            r#"{"code":310,"extFields":{"a":"g","b":"t","c":"TBW102","d":"4","e":"0","f":"0","g":"1","h":"0",
                "i":"KEYS\u0001k\u0002TAGS\u0001é\ud83d\ude00\n\"\\\u0002","j":"0","k":"false","m":"false","n":"broker-1"},
                "flag":0,"language":"JAVA","opaque":92,"serializeTypeCurrentRPC":"JSON","version":513}"#,
        ),
        ("go", r#"{"code":106,"language":"GO","version":317,"opaque":3,"flag":0,"remark":"","extFields":null}"#),
        ("one-way", r#"{"code":15,"flag":2,"extFields":{"a":-1,"b":2,"c":true,"d":null}}"#),
        ("response", r#"{"code":1,"flag":1,"opaque":-5,"remark":"why","other":[{"a":1.5e3},null,false,"\u0041"]}"#),
    ];
    let mut seeds: Vec<Seed> =
        json.iter().map(|(name, header)| (format!("json-{name}"), frame(JSON, header.as_bytes()))).collect();
    // A send, a one-way offset commit, a truncated pop code and a response.
    for (code, flag, remark) in [(310_i16, 0_i32, ""), (15, 2, ""), (3_442, 0, ""), (1, 1, "why")] {
        let mut fields = Vec::new();
        for (name, value) in [("topic", &b"t"[..]), ("empty", &b""[..]), ("not UTF-8", &b"\xff"[..])] {
            fields.extend((name.len() as u16).to_be_bytes());
            fields.extend(name.as_bytes());
            fields.extend(sized(value));
        }
        let mut header = code.to_be_bytes().to_vec();
        // The language, the version and `opaque`.
        header.extend([9_u8, 1, 61, 0, 0, 0, 7]);
        header.extend(flag.to_be_bytes());
        header.extend(sized(remark.as_bytes()));
        header.extend(sized(&fields));
        seeds.push((format!("binary-{code}"), frame(BINARY, &header)));
    }
    seeds
}

fn frame(form: u8, header: &[u8]) -> Vec<u8> {
    let mut rest = sized(header);
    rest[0] = form;
    rest.extend_from_slice(b"body");
    sized(&rest)
}

fn sized(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes()[..], bytes].concat()
}
