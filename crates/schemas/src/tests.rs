//! Records and schemas of each format, with a registry that serves fixed responses. The conformance part `ecosystem` has the real one.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::Registry;

/// Returns the registry and its number of requests.
async fn serve(responses: Vec<(&'static str, Value)>) -> (Registry, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/api/", listener.local_addr().unwrap());
    let requests = Arc::new(AtomicUsize::new(0));
    let count = requests.clone();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                head.push(char::from(stream.read_u8().await.unwrap()));
            }
            count.fetch_add(1, Ordering::Relaxed);
            let found = responses.iter().find(|(path, _)| head.starts_with(&format!("GET /api{path} ")));
            let (status, body) = found.map_or((404, String::new()), |(_, body)| (200, body.to_string()));
            // The client closes the connection at its size limit.
            let _ = stream.write_all(format!("HTTP/1.1 {status} x\r\n\r\n{body}").as_bytes()).await;
        }
    });
    (Registry::new(url.parse().unwrap()), requests)
}

async fn decode(registry: &Registry, id: u32, body: &[u8]) -> Result<String, String> {
    let payload = [&[0][..], &id.to_be_bytes(), body].concat();
    registry.with_decoder([id].into(), move |decoder| decoder.decode(&payload).unwrap().json).await.unwrap()
}

fn avro(fields: &Value) -> Value {
    json!({"schema": json!({"type": "record", "name": "R", "namespace": "n", "fields": fields}).to_string()})
}

fn protobuf(text: &str) -> Value {
    json!({"schemaType": "PROTOBUF", "schema": format!("syntax = \"proto3\"; {text}")})
}

#[tokio::test]
async fn avro_shows_logical_types_and_keeps_the_order_of_fields() {
    let schema = avro(&json!([
        {"name": "price", "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}},
        {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}},
        {"name": "day", "type": {"type": "int", "logicalType": "date"}},
        {"name": "next", "type": ["null", "R"]},
    ]));
    let (registry, requests) = serve(vec![("/schemas/ids/1", schema)]).await;
    let inner = r#"{"price":"-0.01","at":"1969-12-31T23:59:59.999Z","day":"1970-01-01","next":null}"#;
    let expected = format!(r#"{{"price":"12.34","at":"1970-01-01T00:00:00.001Z","day":"1970-01-03","next":{inner}}}"#);
    assert_eq!(decode(&registry, 1, &[4, 0x04, 0xd2, 2, 4, 2, 2, 0xff, 1, 0, 0]).await, Ok(expected));
    assert!(decode(&registry, 1, &[4, 0x04]).await.unwrap_err().contains("cannot be read with schema 1"));
    assert!(decode(&registry, 1, &[2, 0, 0, 0, 0, 9]).await.unwrap_err().contains("1 bytes follow"));
    assert_eq!(requests.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn references_are_resolved() {
    let with = |mut schema: Value, references: &[(&str, &str)]| {
        let references =
            references.iter().map(|(name, subject)| json!({"name": name, "subject": subject, "version": 1}));
        schema["references"] = references.collect();
        schema
    };
    let named = |schema: Value| json!({"schema": schema.to_string()});
    let root = protobuf(
        r#"import "a/b.proto"; message A {} message B { map<string, int32> m = 1; message C { D d = 1; int64 big_id = 2; } }"#,
    );
    let (registry, _) = serve(vec![
        (
            "/schemas/ids/1",
            with(
                avro(&json!([{"name": "a", "type": "n.A"}, {"name": "e", "type": "n.E"}])),
                &[("n.E", "e"), ("n.A", "a")],
            ),
        ),
        (
            "/subjects/a/versions/1",
            with(
                named(json!({"type": "record", "name": "n.A", "fields": [{"name": "e", "type": "n.E"}]})),
                &[("n.E", "e")],
            ),
        ),
        ("/subjects/e/versions/1", named(json!({"type": "enum", "name": "n.E", "symbols": ["X", "Y"]}))),
        ("/schemas/ids/2", with(root, &[("a/b.proto", "a/b.proto")])),
        ("/subjects/a%2Fb.proto/versions/1", protobuf("message D { string s = 1; }")),
    ])
    .await;
    assert_eq!(decode(&registry, 1, &[2, 0]).await.unwrap(), r#"{"a":{"e":"Y"},"e":"X"}"#);
    assert_eq!(decode(&registry, 2, &[0]).await.unwrap(), "{}");
    assert_eq!(
        decode(&registry, 2, &[4, 2, 0, 0x0a, 3, 0x0a, 1, b'x']).await.unwrap(),
        r#"{"d":{"s":"x"},"big_id":"0"}"#
    );
    assert!(decode(&registry, 2, &[2, 8]).await.unwrap_err().contains("name no message"));
}

#[tokio::test]
async fn json_keeps_its_numbers_and_strings() {
    let (registry, _) = serve(vec![("/schemas/ids/1", json!({"schemaType": "JSON", "schema": "{}"}))]).await;
    let text = br#"{ "z": 12345678901234567890.10, "a": "\" \\", "b": [ ] }"#;
    assert_eq!(decode(&registry, 1, text).await.unwrap(), r#"{"z":12345678901234567890.10,"a":"\" \\","b":[]}"#);
    decode(&registry, 1, b"{").await.unwrap_err();
}

#[tokio::test]
async fn each_limit_gives_a_reason() {
    let field = "f".repeat(10_000);
    let (registry, _) = serve(vec![
        ("/schemas/ids/1", json!({"schema": "{"})),
        ("/schemas/ids/2", json!({"schema": " ".repeat(2 << 20)})),
        ("/schemas/ids/4", protobuf(&format!("message A {{ repeated A a = 1; int32 {field} = 2; }}"))),
        ("/schemas/ids/5", avro(&json!([{"name": "next", "type": ["null", "R"]}]))),
    ])
    .await;
    for (id, body, reason) in [
        (1, vec![], "schema 1 cannot be used"),
        (2, vec![], "exceeds 1 MiB"),
        (4, [vec![0], [0x0a, 0].repeat(500)].concat(), "exceed 4 MiB"),
        (4, vec![0; 1 << 20], "up to 1 MiB"),
        (5, [vec![2; 50], vec![0]].concat(), "nested too deeply"),
        (6, vec![], "does not have it"),
    ] {
        let error = decode(&registry, id, &body).await.unwrap_err();
        assert!(error.contains(reason), "{id}: {error}");
    }
}

#[tokio::test]
async fn a_killed_child_process_is_replaced() {
    // Each test starts this one as its child process.
    if std::env::args().any(|argument| argument == super::COMMAND) {
        return super::serve().unwrap();
    }
    let (registry, _) = serve(vec![("/schemas/ids/1", json!({"schema": "\"int\""}))]).await;
    assert_eq!(decode(&registry, 1, &[2]).await.unwrap(), "1");
    registry.with_decoder([].into(), |decoder| decoder.process.borrow_mut().kill()).await.unwrap();
    assert_eq!(decode(&registry, 1, &[4]).await.unwrap(), "2");
}

#[tokio::test]
async fn a_stopped_child_process_is_replaced() {
    let (registry, _) = serve(vec![("/schemas/ids/1", json!({"schema": "\"int\""}))]).await;
    assert_eq!(decode(&registry, 1, &[2]).await.unwrap(), "1");
    registry.with_decoder([].into(), |decoder| decoder.process.borrow_mut().stop()).await.unwrap();
    assert_eq!(decode(&registry, 1, &[4]).await.unwrap(), "2");
}

#[tokio::test(start_paused = true)]
async fn a_silent_registry_delays_only_the_first_record() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let registry = Registry::new(format!("http://ann:secret@{}", listener.local_addr().unwrap()).parse().unwrap());
    let error = decode(&registry, 1, &[]).await.unwrap_err();
    assert!(error.contains("unavailable") && !error.contains("secret"), "{error}");
    let before = tokio::time::Instant::now();
    assert_eq!((decode(&registry, 2, &[]).await, before.elapsed().as_secs()), (Err(error), 0));
}
