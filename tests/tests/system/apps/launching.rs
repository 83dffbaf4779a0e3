//! `atoll launch` and `atoll init`, in repositories that need nothing from a registry.

use atoll_testkit::{Options, Platform, require, wait_until};
use std::fs;
use std::time::Duration;

const SERVER: &str = "import http.server as h, sys\nh.test(h.SimpleHTTPRequestHandler, port=int(sys.argv[1]), bind='127.0.0.1')\n";

#[test]
fn a_repository_gets_from_source_to_its_url() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let folder = platform.scratch("launched");
    let atoll = |arguments: &[&str]| platform.atoll().run_in(&folder, arguments);
    let manifest = folder.join("atoll.toml");

    let unknown = atoll(&["launch", "--yes"]).expect_code(2);
    assert!(
        ["Procfile", "go.mod", "index.html"].iter().all(|sign| unknown.stderr.contains(sign)),
        "{unknown:?}"
    );
    fs::write(folder.join("serve.py"), SERVER).unwrap();
    fs::write(folder.join("Procfile"), "web: python3 serve.py $PORT\r\n").unwrap();
    fs::write(folder.join("page"), "launched").unwrap();
    assert!(atoll(&["launch"]).expect_code(2).stderr.contains("--yes"));
    assert!(!manifest.exists());

    assert_eq!(atoll(&["init", "shop", "-o", "json"]).expect_code(0).json()["files"][0], "atoll.toml");
    let of_init = fs::read_to_string(&manifest).unwrap();
    fs::remove_file(&manifest).unwrap();
    let launched = atoll(&["launch", "shop", "--yes"]).expect_code(0);
    assert!(format!("{launched:?}").contains("https://shop.localhost"), "{launched:?}");
    assert_eq!(fs::read_to_string(&manifest).unwrap(), of_init);
    assert_eq!(platform.curl(&platform.edges()[0], "shop", "/page").run().text(), "launched");
    assert!(atoll(&["launch", "other", "--yes"]).expect_code(2).stderr.contains("manifest of shop"));

    // A requirements file as PowerShell saves it.
    fs::remove_file(&manifest).unwrap();
    let requirements = "\u{feff}flask\r\npsycopg\r\n".encode_utf16().flat_map(u16::to_le_bytes);
    fs::write(folder.join("requirements.txt"), requirements.collect::<Vec<u8>>()).unwrap();
    let written = atoll(&["init", "--dockerfile", "-o", "json"]).expect_code(0).json();
    assert_eq!(written["databases"][0], "PostgreSQL");
    assert!(fs::read_to_string(&manifest).unwrap().contains("DATABASE_URL"));
    assert!(fs::read_to_string(folder.join("Dockerfile")).unwrap().contains("-r requirements.txt"));
}

#[test]
fn nothing_of_a_running_app_goes_without_a_word() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let folder = platform.scratch("notes");
    let atoll = |arguments: &[&str]| platform.atoll().run_in(&folder, arguments);
    let program =
        format!("import sqlite3\nsqlite3.connect('notes.db').execute('create table t(x)')\n{SERVER}");
    fs::write(folder.join("serve.py"), program).unwrap();
    fs::write(folder.join("Procfile"), "web: COLOR=red python3 serve.py $PORT\nmail: sleep 999").unwrap();
    let _launched = atoll(&["launch", "--yes"]).expect_code(0);
    let warning = "notes/web: it has written the SQLite database `notes.db` outside a volume";
    wait_until("the host finds it", Duration::from_secs(90), || atoll(&["status"]).stderr.contains(warning));

    fs::remove_file(folder.join("atoll.toml")).unwrap();
    fs::write(folder.join("Procfile"), "web: python3 -m http.server $PORT").unwrap();
    assert!(atoll(&["launch", "--yes"]).expect_code(1).stderr.contains("`notes` exists already"));
    assert!(atoll(&["init"]).expect_code(0).stderr.contains("`notes` exists already"));
    let output = atoll(&["deploy"]).expect_code(0).stderr;
    for text in [warning, "removes the service `mail`", "removes COLOR from the variables of `web`"] {
        assert!(output.contains(text), "{output}");
    }
    let output = atoll(&["deploy"]).expect_code(0).stderr;
    assert!(!output.contains("removes") && !output.contains(warning), "{output}");
}

#[test]
fn a_launched_app_gets_its_tables_and_keeps_its_sqlite_database() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let folder = platform.scratch("diary");
    let atoll = |arguments: &[&str]| platform.atoll().run_in(&folder, arguments).expect_code(0);
    let open = "import sqlite3\ndb = sqlite3.connect('diary' + '.db', isolation_level=None)\n";
    let query = |code: &str| atoll(&["exec", "web", "--", "python3", "-c", &format!("{open}{code}")]).stdout;
    fs::write(folder.join("app.py"), format!("import sqlite3\n{SERVER}")).unwrap();
    fs::write(folder.join("init_db.py"), format!("{open}db.execute('create table days (text)')")).unwrap();
    fs::write(folder.join("Procfile"), "web: python3 app.py $PORT").unwrap();

    let written = atoll(&["init"]).stderr;
    assert!(written.contains("'python3 ./init_db.py'") && written.contains("to SQLite is lost"), "{written}");
    fs::remove_file(folder.join("atoll.toml")).unwrap();
    let launched = atoll(&["launch", "--yes"]).stderr;
    assert!(launched.contains("added the volume") && !launched.contains("is lost"), "{launched}");

    query("db.execute('insert into days values (42)')");
    fs::write(folder.join("page"), "changed").unwrap();
    let _deployed = atoll(&["deploy"]);
    assert_eq!(query("print(*db.execute('select * from days'))"), "(42,)\n");
}

#[test]
fn the_only_open_port_is_used() {
    require!("basics", "root", "namespaces");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let folder = platform.scratch("fixed");
    fs::write(
        folder.join("serve.py"),
        SERVER.replace("int(sys.argv[1])", "1500 * 2").replace("127.0.0.1", "0.0.0.0"),
    )
    .unwrap();
    fs::write(folder.join("Procfile"), "web: python3 serve.py").unwrap();
    fs::write(folder.join("page"), "launched").unwrap();
    let _launched = platform.atoll().run_in(&folder, &["launch", "--yes"]).expect_code(0);
    assert!(fs::read_to_string(folder.join("atoll.toml")).unwrap().contains("port = 3000"));
    assert_eq!(platform.curl(&platform.edges()[0], "fixed", "/page").run().text(), "launched");
}

#[test]
fn a_launch_names_the_database_that_is_not_used() {
    require!("basics", "redis");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let folder = platform.scratch("notes");
    let atoll = |arguments: &[&str]| platform.atoll().run_in(&folder, arguments).expect_code(0);
    let client = "import os, socket, urllib.parse\nurl = urllib.parse.urlparse(os.environ['USED'])\n\
                  while socket.socket().connect_ex((url.hostname, url.port)): __import__('time').sleep(0.1)\n";
    fs::write(folder.join("serve.py"), format!("{client}{SERVER}")).unwrap();
    fs::write(folder.join("Procfile"), "web: python3 serve.py $PORT").unwrap();
    let _written = atoll(&["init"]);
    for (name, variable) in [("used", "USED"), ("idle", "IDLE")] {
        let _added = atoll(&["add", "redis", "--name", name, "--variable", variable, "--runtime", "host"]);
    }
    let output = atoll(&["launch", "--yes"]).stderr;
    assert!(output.contains("connected to `idle`") && !output.contains("connected to `used`"), "{output}");
}

#[test]
fn a_launch_fails_if_the_app_answers_with_errors() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let folder = platform.scratch("broken");
    let handler = "import http.server as h
def get(self):
    print('no such table: users', flush=True)
    self.send_response(302 if self.path == '/' else 500)
    self.send_header('Location', '/login')
    self.end_headers()
h.SimpleHTTPRequestHandler.do_GET = get
";
    fs::write(folder.join("serve.py"), format!("{handler}{SERVER}")).unwrap();
    fs::write(folder.join("Procfile"), "web: python3 serve.py $PORT").unwrap();
    let failed = platform.atoll().run_in(&folder, &["launch", "--yes"]).expect_code(1);
    for text in [
        "broken is deployed, but https://broken.localhost",
        "/login answers 500",
        "no such table: users",
        "`service.web.release_command`",
    ] {
        assert!(failed.stderr.contains(text), "{failed:?}");
    }
}

#[test]
fn a_folder_of_the_app_is_kept_and_a_variable_builds_nothing() {
    require!("basics", "root", "namespaces");
    let platform = Platform::start(Options::regions(&["cdg"]).arguments(&["--sandbox"]));
    let manifest = |color: &str| {
        format!(
            "manifest = 2\napp = 'shop'\nregions.cdg.min = 1\n[service.web]\nrun = ['python3', 'serve.py', '$PORT']\n\
             public = true\ndrain = '0s'\nenv.COLOR = '{color}'\nbuild.command = 'date +%s%N > built'\n\
             release_command = ['test', '-f', 'var/media/logos/a']\nvolume = [{{ name = 'media', path = 'var/media' }}]\n"
        )
    };
    let folder = platform.manifest("shop", &manifest("red"));
    fs::create_dir_all(folder.join("var/media/logos")).unwrap();
    fs::write(folder.join("var/media/logos/a"), "deployed").unwrap();
    fs::write(folder.join("serve.py"), SERVER).unwrap();
    let atoll = |arguments: &[&str]| platform.atoll().run_in(&folder, arguments).expect_code(0);
    let get = |path| platform.curl(&platform.edges()[0], "shop", path).run().text().to_owned();
    let _deployed = atoll(&["deploy"]);
    let built = get("/built");
    assert_eq!(get("/var/media/logos/a"), "deployed");
    let _written = atoll(&[
        "exec",
        "shop/web",
        "--",
        "sh",
        "-c",
        "rm -r var/media; mkdir -p var/media/logos; printf 'written' > var/media/logos/a",
    ]);

    fs::write(folder.join("atoll.toml"), manifest("blue")).unwrap();
    let deployed = atoll(&["deploy"]);
    assert!(!deployed.stderr.contains("outside a volume"), "{deployed:?}");
    assert_eq!(atoll(&["exec", "shop/web", "--", "printenv", "COLOR"]).stdout, "blue\n");
    assert_eq!((get("/var/media/logos/a"), get("/built")), ("written".to_owned(), built));

    let refusal = |from, to, code| {
        fs::write(folder.join("atoll.toml"), manifest("blue").replace(from, to)).unwrap();
        platform.atoll().run_in(&folder, &["deploy"]).expect_code(code).stderr
    };
    assert!(refusal(", path = 'var/media'", "", 1).contains("the deployed files at var/media"));
    assert!(refusal("'-f', 'var/media/logos/a'", "'-f', 'absent'", 3).contains("release command"));
}

#[test]
fn a_replaced_link_to_a_volume_is_reported() {
    require!("basics");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let manifest = "manifest = 2\napp = 'shop'\nregions.cdg.min = 1\n[service.web]\nport = false\nfiles = ['data/']\n\
                    run = ['sh', '-ec', 'test -f data/seed; rm -r data; mkdir data; exec sleep 999']\n\
                    volume = [{ name = 'data', path = 'data' }]";
    let folder = platform.manifest("shop", manifest);
    fs::create_dir(folder.join("data")).unwrap();
    fs::write(folder.join("data/seed"), "").unwrap();
    let atoll = |command| platform.atoll().run_in(&folder, &[command]);
    let _deployed = atoll("deploy").expect_code(0);
    wait_until("the host finds it", Duration::from_secs(90), || {
        atoll("status").stderr.contains("over the link to its volume, and keeps `data` outside a volume")
    });
}

#[test]
fn php_is_served_by_fpm_behind_nginx() {
    require!("basics", "php");
    let platform = Platform::start(Options::regions(&["cdg"]));
    let folder = platform.scratch("php");
    let page =
        "<?php echo PHP_SAPI, ' ', $_SERVER['HTTPS'], ' ', $_SERVER['REQUEST_URI'], ' ', $_POST['a'] ?? '-';";
    for (name, text) in [
        ("index.php", page),
        ("a.css", "p {}"),
        ("a.png", "<?php echo 'run';"),
        (".secret", ""),
        ("a.sql", ""),
    ] {
        fs::write(folder.join(name), text).unwrap();
    }
    let _launched = platform.atoll().run_in(&folder, &["launch", "shop", "--yes"]).expect_code(0);
    let curl = |path: &str| platform.curl(&platform.edges()[0], "shop", path);
    for path in ["/", "/cart?id=1", "/index.php/cart", "/a.png/b.php"] {
        assert_eq!(curl(path).run().text(), format!("fpm-fcgi on {path} -"));
    }
    assert_eq!(curl("/").arguments(["-d", "a=b"]).run().text(), "fpm-fcgi on / b");
    assert_eq!(curl("/a.css").run().header("content-type"), Some("text/css"));
    for path in ["/.secret", "/a.sql", "/atoll.toml", "/atoll-php.sh"] {
        assert_eq!(curl(path).run().status, 404, "{path}");
    }

    let script = fs::read_to_string(folder.join("atoll-php.sh")).unwrap();
    fs::write(folder.join("atoll-php.sh"), script.replace("-v nginx", "-v no-such-server")).unwrap();
    let failed = platform.atoll().run_in(&folder, &["deploy"]).expect_code(3);
    assert!(failed.stderr.contains("apt install nginx"), "{failed:?}");
}
