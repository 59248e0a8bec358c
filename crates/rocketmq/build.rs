//! Compiles the client protocol without a system `protoc`.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=proto");
    let descriptors = protox::compile(["apache/rocketmq/v2/service.proto"], ["proto"])?;
    tonic_prost_build::configure()
        .enum_attribute(".apache.rocketmq.v2.Code", "#[derive(serde::Serialize, serde::Deserialize)]")
        .bytes(".")
        .codec_path("crate::proto::SmallBufferCodec")
        .compile_fds(descriptors)?;
    Ok(())
}
