#![allow(clippy::unwrap_used, reason = "tests")]

use super::*;

/// Each file has its name as its content, unless it is written as `NAME=CONTENT`.
fn parts<'a>(files: &[&'a str]) -> Vec<(&'a str, &'a str)> {
    files.iter().map(|file| file.split_once('=').unwrap_or((file, file))).collect()
}

fn list(files: &[&str]) -> List {
    let entry = |(path, text): (&str, &str)| Entry::File {
        path: path.to_owned(),
        executable: false,
        size: text.len() as u64,
        sha256: Digest::of(text.as_bytes()),
    };
    List::new(parts(files).into_iter().map(entry).collect()).unwrap()
}

fn site(files: &[&str], is_spa: bool) -> Result<Site, SiteError> {
    let read = |digest: &Digest| {
        Ok(parts(files).iter().find(|(_, text)| Digest::of(text.as_bytes()) == *digest).unwrap().1.into())
    };
    Site::new(&list(files), is_spa, read)
}

fn get<'a>(path: &'a str, headers: &'a HeaderMap) -> SiteRequest<'a> {
    SiteRequest { path, query: None, headers, is_secure: true }
}

/// Checks lines of `TARGET STATUS FILE-OR-LOCATION`.
fn check(site: &Site, earlier: &[Assets], cases: &str) {
    for case in cases.lines().map(str::trim).filter(|case| !case.is_empty()) {
        let [target, status, expected] = case.splitn(3, ' ').collect::<Vec<_>>()[..] else {
            panic!("{case}")
        };
        let uri: http::Uri = target.parse().unwrap();
        let host = uri.authority().map(|host| (http::header::HOST, host.as_str().parse().unwrap()));
        let headers = HeaderMap::from_iter(host);
        let request = SiteRequest {
            query: uri.query(),
            is_secure: uri.scheme_str() == Some("https"),
            ..get(uri.path(), &headers)
        };
        let is_expected = match site.resolve(request, earlier.iter()) {
            Resolution::File(found, file) => {
                found.as_str() == status && file.digest == Digest::of(expected.as_bytes())
            }
            Resolution::Redirect(found, location) => found.as_str() == status && location == expected,
            Resolution::NotFound => (status, expected) == ("404", "-"),
        };
        assert!(is_expected, "{case}");
    }
}

#[test]
fn urls_are_clean_and_hidden_files_stay_hidden() {
    let files = [
        "index.html",
        "about.html",
        "docs/index.html",
        "docs/404.html",
        "a b/ü.txt",
        "assets/a.js",
        ".env",
        "a/.git/config",
        ".well-known/security.txt",
        ".well-known/.secret",
        "_redirects=",
        "_headers=",
    ];
    check(
        &site(&files, false).unwrap(),
        &[],
        "
        / 200 index.html
        /about 200 about.html
        /about.html 200 about.html
        /about/ 307 ../about
        /docs?a=1 307 ./docs/?a=1
        /docs/ 200 docs/index.html
        /docs/a/b 404 docs/404.html
        /a%20b/%C3%BC.txt 200 a b/ü.txt
        /assets%2Fa.js 404 -
        /%FF 404 -
        //assets/a.js?v=1 307 ../../assets/a.js?v=1
        /docs// 307 ../../docs/
        /assets/ 404 -
        /.env 404 -
        /a/.git/config 404 -
        /.well-known/security.txt 200 .well-known/security.txt
        /.well-known/.secret 404 -
        /_redirects 404 -
        /_headers 404 -
    ",
    );
}

#[test]
fn a_single_page_app_has_every_route_and_its_earlier_scripts() {
    let current = site(&["index.html", "new.js"], true).unwrap();
    let earlier = Assets::new(&list(&["old.js", "new.js=before", "secret.txt", "gone.html"]), &current);
    check(
        &current,
        &[earlier],
        "
        /orders/7 200 index.html
        /package/@scope%2Fname 200 index.html
        /view/https://example.com/a 200 index.html
        //new.js 307 ../new.js
        /missing.js 404 -
        /.env 404 -
        /old.js 200 old.js
        /new.js 200 new.js
        /secret.txt 404 -
        /gone.html 404 -
    ",
    );
    let headers = HeaderMap::from_iter([(http::header::ACCEPT, "text/html,*/*".parse().unwrap())]);
    for path in ["/users/a.b", "/files/.github"] {
        assert!(matches!(
            current.resolve(get(path, &headers), [].iter()),
            Resolution::File(http::StatusCode::OK, _)
        ));
    }
    assert!(matches!(site(&["a.html"], true), Err(SiteError::NoIndex)));
}

#[test]
fn the_first_redirect_applies_and_files_win_unless_it_is_forced() {
    let rules = "_redirects=\u{feff}# moved\r
        https://old.example/* https://new.example/:splat 301!
        http://:shop.new.example /shops/:shop 302!
        /old /new\r
        /blog/:year/:slug /posts/:slug?year=:year 302  # a comment
        /blog/2020/first /never
        /kept /elsewhere
        /forced /elsewhere#top 307!
        /ext/* https://example.com:8443/:splat
        /go/* /:splat
        /ü /ö
        /gone /404.html 410
        /app/* /index.html 200";
    check(
        &site(&[rules, "index.html", "kept.html", "forced.html", "404.html", "app/a.js"], false).unwrap(),
        &[],
        "
        /old/?a=1 301 /new?a=1
        /blog/2020/first?x=1 302 /posts/first?year=2020
        /blog/2020 404 404.html
        /kept 200 kept.html
        /forced?a 307 /elsewhere?a#top
        /ext/a%20b/c%3F 301 https://example.com:8443/a%20b/c%3F
        /ext 301 https://example.com:8443/
        /go//evil.example 301 /evil.example
        /go/%5Cevil.example%0D%0A 301 /%5Cevil.example%0D%0A
        /%C3%BC 301 /%C3%B6
        /gone 410 404.html
        /app/orders/7 200 index.html
        /app/a%2Fb 200 index.html
        https://OLD.example:8443/kept 301 https://new.example/kept
        https://old.example.org/kept 200 kept.html
        http://a.new.example/ 302 /shops/a
        https://a.new.example/ 200 index.html
        /app/a.js 200 app/a.js
        /application 404 404.html
    ",
    );
}

#[test]
fn a_rule_that_would_have_no_effect_is_refused_with_its_line() {
    for (file, expected) in [
        ("_redirects=\n/a", "_redirects:2: expected a path"),
        ("_redirects=/a /b 418", "the status is"),
        ("_redirects=/api/* https://api.example/:splat 200", "can't proxy"),
        ("_redirects=/ /de 302 Language=de", "conditions"),
        ("_redirects=/store id=:id /b", "conditions"),
        ("_redirects=https://*.example/* /:splat", "expected a domain"),
        ("_redirects=/a /b 1\n/a\n/c /d 2", "451. _redirects:2: expected"),
        ("_redirects=/a /b 1\n/a\n/c /d 2", "_redirects:1, 3: the status"),
        ("_redirects=/*/* /a", "one `*`"),
        ("_headers=X-A: b", "_headers:1: a path"),
        ("_headers=/*\n  Content-Length: 1", "only the edge"),
        ("_headers=/*\n  Basic-Auth: ann:secret", "publish the password"),
        ("_headers=/*\n  no field", "expected a path"),
    ] {
        let error = site(&["index.html", file], false).unwrap_err().to_string();
        assert!(error.contains(expected), "{file}: {error}");
    }
}

#[test]
fn headers_replace_defaults_and_join_each_other() {
    let rules = "_headers=/*\n  X-A: 1\n  X-Frame-Options: DENY\n*.js\n  Cache-Control: immutable\n  X-A: 2\n  ! X-Frame-Options";
    let site = site(&["index.html", rules], false).unwrap();
    let fields = |path| {
        let mut fields = HeaderMap::from_iter([(http::header::CACHE_CONTROL, "no-cache".parse().unwrap())]);
        site.apply_headers(get(path, &HeaderMap::new()), &mut fields);
        let mut lines: Vec<String> =
            fields.iter().map(|(name, value)| format!("{name}={}", value.to_str().unwrap())).collect();
        lines.sort();
        lines.join(" ")
    };
    assert_eq!(fields("/"), "cache-control=no-cache x-a=1 x-frame-options=DENY");
    assert_eq!(fields("/a%2Fb"), fields("/"));
    assert_eq!(fields("/assets/b/c.js"), "cache-control=immutable x-a=1 x-a=2");
}

#[test]
fn content_types_are_those_that_browsers_insist_on() {
    let site = site(&["a.HTML", "a.mjs", "a.wasm", "a.svg", "a.webmanifest", "a.woff2", "a"], false).unwrap();
    for (path, expected) in [
        ("/a.HTML", "text/html; charset=utf-8"),
        ("/a.mjs", "text/javascript; charset=utf-8"),
        ("/a.wasm", "application/wasm"),
        ("/a.svg", "image/svg+xml"),
        ("/a.webmanifest", "application/manifest+json"),
        ("/a.woff2", "font/woff2"),
        ("/a", "application/octet-stream"),
    ] {
        assert_eq!(site.files.get(path).unwrap().content_type, expected);
    }
}

#[test]
fn only_the_folder_s_visible_files_are_published() {
    let all = list(&[
        ".output/public/a",
        ".output/public/.env",
        ".output/public/_headers",
        ".output/public2/b",
        "atoll.toml",
        "c",
    ]);
    let paths = |folder| {
        published(&all, folder)
            .unwrap()
            .entries()
            .iter()
            .map(|entry| entry.path().to_owned())
            .collect::<Vec<_>>()
    };
    assert_eq!(
        (paths(".output/public"), paths(".")),
        (vec!["_headers".to_owned(), "a".to_owned()], vec!["c".to_owned()])
    );
    assert!(matches!(published(&all, "none"), Err(SiteError::Empty)));
}

#[test]
fn links_within_the_site_become_copies() {
    let paths =
        |links: &[(&str, &str)]| {
            let mut entries = list(&["www/2.0/a", "www/2.0/.env", "www/2.0-rc/b", "key"]).entries().to_vec();
            entries.extend(links.iter().map(|(path, target)| Entry::Link {
                path: format!("www/{path}"),
                target: (*target).to_owned(),
            }));
            let site = published(&List::new(entries).unwrap(), "www").ok()?;
            Some(Vec::from_iter(site.entries().iter().map(Entry::path)).join(" "))
        };
    assert_eq!(
        paths(&[("latest", "2.0"), ("2.0/c", "../latest/a")]).unwrap(),
        "2.0-rc/b 2.0/a 2.0/c latest/a latest/c"
    );
    for link in [("a", "../key"), ("a", "2.0/.env"), ("a", ".."), ("a", "."), ("2.0/again", ".")] {
        assert_eq!(paths(&[link]), None, "{link:?}");
    }
}
