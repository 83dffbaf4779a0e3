//! The generated code is kept beside its source, so that a build of Atoll needs no protobuf compiler. This shows that the
//! two agree; with `UPDATE_GENERATED=1` it writes what differs.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::path::Path;

#[test]
fn the_generated_code_is_that_of_the_proto_files() {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let files = [
        "record.proto",
        "gossip.proto",
        "node.proto",
        "tunnel.proto",
        "sidecar.proto",
        "stats.proto",
        "etcd.proto",
        "otlp.proto",
        "xds.proto",
    ];
    let descriptors = protox::compile(files, [package.join("proto")]).unwrap();
    let made = tempfile::TempDir::new().unwrap();
    tonic_prost_build::configure()
        .bytes(".atoll.record.v1.Record.body")
        .bytes(".atoll.record.v1.SignedRecord.record")
        .bytes(".atoll.node.v1.StreamPiece.frame")
        .bytes(".atoll.node.v1.VolumeFrame.data")
        .bytes(".atoll.record.v1.AddressChunk.entries")
        .bytes(".atoll.sidecar.v1.SidecarTelemetry.spans")
        .bytes(".otlp.ResourceItems.resource")
        .bytes(".otlp.ScopeItems.items")
        .btree_map(".")
        .out_dir(made.path())
        .emit_rerun_if_changed(false)
        .compile_fds(descriptors)
        .unwrap();
    for file in files {
        let name = match file {
            "etcd.proto" => "etcdserverpb.rs".to_owned(),
            "otlp.proto" | "xds.proto" => file.replace(".proto", ".rs"),
            own => format!("atoll.{}.v1.rs", own.trim_end_matches(".proto")),
        };
        let kept = package.join("src/generated").join(&name);
        let new = std::fs::read_to_string(made.path().join(&name)).unwrap();
        if std::env::var_os("UPDATE_GENERATED").is_some() {
            std::fs::write(&kept, new).unwrap();
        } else {
            let same = std::fs::read_to_string(&kept).unwrap() == new;
            assert!(
                same,
                "{name} is not what {file} gives: UPDATE_GENERATED=1 cargo test -p atoll-wire --test generated"
            );
        }
    }
}
