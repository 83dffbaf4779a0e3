//! Requests as a browser sends them over HTTP/2: without Host and Content-Length.

use atoll_waf::{Request, RuleSet, Tuning, Verdict};
use http::{HeaderMap, Method, Version};

pub(crate) const FORM: &str = "application/x-www-form-urlencoded";
pub(crate) const JSON: &str = "application/json";
pub(crate) const XML: &str = "application/xml";
pub(crate) const MULTIPART: &str = "multipart/form-data; boundary=----Boundary7MA4";
const BROWSER: &str =
    "Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/140.0.0.0 Safari/537.36";

#[derive(Clone)]
pub(crate) struct Sample {
    pub(crate) method: Method,
    pub(crate) version: Version,
    pub(crate) target: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Vec<u8>,
    pub(crate) is_whole: bool,
}

impl Sample {
    pub(crate) fn with(mut self, name: &'static str, value: &str) -> Self {
        self.headers.insert(name, value.parse().unwrap());
        self
    }

    pub(crate) fn by(self, method: &str) -> Self {
        Self { method: method.parse().unwrap(), ..self }
    }

    pub(crate) fn over(self, version: Version) -> Self {
        Self { version, ..self }
    }

    pub(crate) fn cut(mut self, bytes: usize) -> Self {
        self.body.truncate(bytes);
        Self { is_whole: false, ..self }
    }

    pub(crate) fn judge(&self, rules: &RuleSet) -> Verdict {
        self.tuned(rules, Tuning::default())
    }

    pub(crate) fn tuned(&self, rules: &RuleSet, tuning: Tuning<'_>) -> Verdict {
        rules.inspect(&self.request(), &tuning)
    }

    pub(crate) fn request(&self) -> Request<'_> {
        Request {
            method: &self.method,
            version: self.version,
            authority: "shop.example",
            target: &self.target,
            headers: &self.headers,
            client: [203, 0, 113, 7].into(),
            body: &self.body,
            is_body_whole: self.is_whole,
        }
    }
}

pub(crate) fn get(target: &str) -> Sample {
    let (method, version, headers) = (Method::GET, Version::HTTP_2, HeaderMap::new());
    Sample { method, version, target: target.into(), headers, body: Vec::new(), is_whole: true }
        .with("user-agent", BROWSER)
        .with("accept", "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8")
        .with("accept-encoding", "gzip, deflate, br, zstd")
        .with("accept-language", "en-US,en;q=0.9")
}

pub(crate) fn post(content_type: &str, body: impl Into<Vec<u8>>) -> Sample {
    Sample { body: body.into(), ..get("/items").by("POST").with("content-type", content_type) }
}

pub(crate) fn escaped(text: &str) -> String {
    let escape = |byte: u8| match byte {
        b'0'..=b'9' | b'a'..=b'z' | b'A'..=b'Z' | b'.' | b'-' | b'_' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    text.bytes().map(escape).collect()
}

pub(crate) fn query(text: &str) -> Sample {
    get(&format!("/search?q={}", escaped(text)))
}

pub(crate) fn form(text: &str) -> Sample {
    post(FORM, format!("page=1&text={}", escaped(text)))
}

pub(crate) fn json(text: &str) -> Sample {
    post(JSON, serde_json::json!({"items": [{"count": -1.5, "text": text}]}).to_string())
}

pub(crate) fn xml(text: &str) -> Sample {
    let text = text.replace('&', "&amp;").replace('<', "&lt;");
    post(XML, format!("<?xml version=\"1.0\"?><item n=\"1\"><text>{text}</text></item>"))
}

pub(crate) fn multipart(text: &str) -> Sample {
    part("name=\"text\"", text.as_bytes())
}

pub(crate) fn cookie(text: &str) -> Sample {
    get("/").with("cookie", &format!("theme=dark; last={}", escaped(text)))
}

pub(crate) fn upload(file: &str, content: &[u8]) -> Sample {
    part(&format!("name=\"file\"; filename=\"{file}\"\r\nContent-Type: application/octet-stream"), content)
}

pub(crate) fn part(parameters: &str, content: &[u8]) -> Sample {
    let head = format!("------Boundary7MA4\r\nContent-Disposition: form-data; {parameters}\r\n\r\n");
    post(MULTIPART, [head.as_bytes(), content, b"\r\n------Boundary7MA4--\r\n"].concat())
}

/// The same on each run.
pub(crate) fn noise(bytes: usize) -> Vec<u8> {
    let states = std::iter::successors(Some(1_u64), |state| {
        Some(state.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(1))
    });
    states.map(|state| (state >> 56) as u8).take(bytes).collect()
}
