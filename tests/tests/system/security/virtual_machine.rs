//! Programs in virtual machines of their own, emulated: that takes both cores.

use atoll_testkit::{Options, Platform, require, wait_for};
use rustix::process::Signal;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const MANIFEST: &str = r#"manifest = 1
app = "boxed"

[regions]
cdg = { min = 1 }

[service.web]
run    = ["busybox", "httpd", "-f", "-p", "127.0.0.1:$PORT", "-h", "."]
files  = ["page"]
public = true

[service.worker]
run   = ["sh", "-c", "$EXIT"]
files = ["call"]
port  = false
calls = ["web"]

[[allow]]
from = ["worker"]
to   = "web"
"#;

#[test]
fn a_program_runs_in_a_virtual_machine() {
    require!("basics", "root", "qemu", "kernel", "busybox");
    let images = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/vm");
    let made = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("../infra/vm/build"))
        .arg(&images)
        .output()
        .unwrap();
    assert!(made.status.success(), "{made:?}");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let config = platform.data().join("nodes/cdg1-host.toml");
    let text = fs::read_to_string(&config).unwrap();
    assert!(text.contains("sandbox = \"off\"\n"), "{text}");
    // Emulated, since not every machine has KVM.
    let vm = format!("\n[host.vm]\nimages = {:?}\naccelerator = \"tcg\"\n", images.canonicalize().unwrap());
    fs::write(&config, text.replace("sandbox = \"off\"\n", "sandbox = \"vm\"\n") + &vm).unwrap();
    platform.restart("cdg1-host", Signal::TERM);
    let folder = platform.manifest("boxed", &MANIFEST.replace("$EXIT", "sleep 1000"));
    fs::write(folder.join("page"), "hello").unwrap();
    fs::write(
        folder.join("call"),
        "#!/bin/sh\nprintf '\\r\\n'; busybox wget -q -O - $WEB_URL/page; uname -r\n",
    )
    .unwrap();
    platform.deploy(&folder);
    let edge = platform.edges().remove(0);
    assert_eq!(platform.curl(&edge, "boxed", "/page").run().text(), "hello");
    let note = platform.atoll().run(&["status", "boxed"]).expect_code(0).stderr;
    assert!(note.contains("a virtual machine of its own"), "{note}");
    // It calls another service, has a kernel of its own, and its exit status is the program's.
    drop(platform.manifest("boxed", &MANIFEST.replace("$EXIT", "sh call; id -u; exit 7")));
    platform.deploy(&folder);
    let exit = wait_for("the program ends", Duration::from_secs(60), || {
        let instances = platform.api("/v1/instances?app=boxed").as_array().cloned().unwrap_or_default();
        instances.into_iter().map(|instance| instance["last_exit"].clone()).find(|exit| exit["status"] == 7)
    });
    let own_kernel = Command::new("uname").arg("-r").output().unwrap().stdout;
    let tail = exit["output_tail"].as_str().unwrap();
    assert!(tail.contains("hello"), "{tail}");
    assert!(!tail.contains(String::from_utf8(own_kernel).unwrap().trim()), "{tail}");
}
