//! Repositories in a bucket of an S3-compatible store. This signs requests; others send them.

use crate::credentials;
use crate::http::{HttpError, StorageClient};
use crate::storage::{FileName, RepositoryFileKind};
use bytes::Bytes;
use http::Method;
use rusty_s3::actions::ListObjectsV2;
use rusty_s3::{Credentials, S3Action, UrlStyle};
use std::collections::HashSet;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long a signed request is valid: a file of 16 MiB passes a slow line in that time.
const VALID: Duration = Duration::from_secs(900);

/// Where a bucket is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BucketAddress {
    /// The server, such as `https://s3.eu-central-1.amazonaws.com`.
    pub endpoint: String,
    pub bucket: String,
    pub region: String,
}

/// A bucket, with the right to use it.
#[derive(Clone)]
pub struct Bucket {
    bucket: rusty_s3::Bucket,
    credentials_file: PathBuf,
}

/// A request that whoever has it can send.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PresignedRequest {
    pub method: Method,
    pub url: String,
    /// The value of the field `Content-MD5`, which the signature covers.
    pub content_md5: Option<String>,
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Bucket").field("url", &self.bucket.base_url().as_str()).finish_non_exhaustive()
    }
}

impl Bucket {
    /// # Errors
    /// The endpoint is no URL, or the file has no access key.
    pub fn new(address: &BucketAddress, credentials_file: &Path) -> Result<Self, String> {
        credentials::read(credentials_file)?;
        let wrong = |cause: String| format!("`{}` is no address of a server: {cause}", address.endpoint);
        let endpoint: url::Url =
            address.endpoint.parse().map_err(|cause: url::ParseError| wrong(cause.to_string()))?;
        // All servers know this style. For the other one, each bucket needs a name in DNS and in the certificate.
        let bucket =
            rusty_s3::Bucket::new(endpoint, UrlStyle::Path, address.bucket.clone(), address.region.clone());
        let bucket = bucket.map_err(|cause| wrong(cause.to_string()))?;
        Ok(Self { bucket, credentials_file: credentials_file.to_owned() })
    }

    /// Reads the file for each request, because temporary keys are replaced within hours.
    fn credentials(&self) -> Result<Credentials, HttpError> {
        credentials::read(&self.credentials_file).map_err(HttpError::Away)
    }

    /// Signs the reading of a file below `prefix`.
    ///
    /// # Errors
    /// The access key can't be read.
    pub fn read(&self, prefix: &str, file: &FileName) -> Result<PresignedRequest, HttpError> {
        let url = self.bucket.get_object(Some(&self.credentials()?), &key(prefix, file)).sign(VALID);
        Ok(PresignedRequest { method: Method::GET, url: url.into(), content_md5: None })
    }

    /// Signs the writing of a file. Buckets with Object Lock retention need `content_md5`: its MD5 in base64.
    ///
    /// # Errors
    /// The access key can't be read.
    pub fn write(
        &self,
        prefix: &str,
        file: &FileName,
        content_md5: Option<String>,
    ) -> Result<PresignedRequest, HttpError> {
        let (credentials, key) = (self.credentials()?, key(prefix, file));
        let mut action = self.bucket.put_object(Some(&credentials), &key);
        if let Some(digest) = content_md5.clone() {
            action.headers_mut().insert("content-md5", digest);
        }
        Ok(PresignedRequest { method: Method::PUT, url: action.sign(VALID).into(), content_md5 })
    }

    /// Removes a file. One that is not there is no error.
    ///
    /// # Errors
    /// The server can't be reached or refuses.
    pub async fn remove(&self, http: &StorageClient, prefix: &str, file: &FileName) -> Result<(), HttpError> {
        self.remove_key(http, &key(prefix, file)).await
    }

    async fn remove_key(&self, http: &StorageClient, key: &str) -> Result<(), HttpError> {
        let url = self.bucket.delete_object(Some(&self.credentials()?), key).sign(VALID);
        match http.send(Method::DELETE, url.as_str(), &[], Bytes::new()).await {
            Err(HttpError::Refused(http::StatusCode::NOT_FOUND, _)) => Ok(()),
            answer => answer.map(drop),
        }
    }

    /// Lists the ids and sizes of all files of a kind.
    ///
    /// # Errors
    /// The server can't be reached or refuses.
    pub async fn list(
        &self,
        http: &StorageClient,
        prefix: &str,
        kind: RepositoryFileKind,
    ) -> Result<Vec<(String, u64)>, HttpError> {
        // The single file of its kind has no folder.
        let folder = if kind == RepositoryFileKind::Config { "" } else { "/" };
        let all = self.keys(http, &format!("{prefix}/{}{folder}", kind.as_str())).await?;
        Ok(all.into_iter().filter_map(|(key, size)| Some((id_of(prefix, kind, &key)?, size))).collect())
    }

    /// Removes a repository with all backups.
    ///
    /// # Errors
    /// The server can't be reached or refuses. What is left is removed by the next call.
    pub async fn remove_all(&self, http: &StorageClient, prefix: &str) -> Result<(), HttpError> {
        for (key, _) in self.keys(http, &format!("{prefix}/")).await? {
            self.remove_key(http, &key).await?;
        }
        Ok(())
    }

    /// Lists the names of the repositories directly below a prefix.
    ///
    /// # Errors
    /// The server can't be reached or refuses.
    pub async fn repositories(&self, http: &StorageClient, parent: &str) -> Result<Vec<String>, HttpError> {
        let prefix = format!("{parent}/");
        let entries = self.entries(http, &prefix, Some("/")).await?;
        let names = entries.iter().filter_map(|(key, _)| key.strip_prefix(&prefix)?.strip_suffix('/'));
        Ok(names.map(str::to_owned).collect())
    }

    /// All keys with a prefix, with the sizes of their objects.
    async fn keys(&self, http: &StorageClient, prefix: &str) -> Result<Vec<(String, u64)>, HttpError> {
        self.entries(http, prefix, None).await
    }

    /// Reads all pages of a list. With a delimiter, a common prefix stands for the keys below it.
    async fn entries(
        &self,
        http: &StorageClient,
        prefix: &str,
        delimiter: Option<&str>,
    ) -> Result<Vec<(String, u64)>, HttpError> {
        let (mut found, mut next, mut tokens) = (Vec::new(), None::<String>, HashSet::new());
        loop {
            let credentials = self.credentials()?;
            let mut action = ListObjectsV2::new(&self.bucket, Some(&credentials));
            action.with_prefix(prefix.to_owned());
            if let Some(delimiter) = delimiter {
                action.with_delimiter(delimiter);
            }
            if let Some(token) = next.take() {
                action.with_continuation_token(token);
            }
            let url = action.sign(VALID);
            let page = http.send(Method::GET, url.as_str(), &[], Bytes::new()).await?;
            let page = ListObjectsV2::parse_response(&normalize(&String::from_utf8_lossy(&page)));
            let page = page.map_err(|cause| HttpError::Unclear(cause.to_string()))?;
            found.extend(page.contents.into_iter().map(|object| (object.key, object.size.unwrap_or(0))));
            found.extend(page.common_prefixes.into_iter().map(|common| (common.prefix, 0)));
            match page.next_continuation_token {
                Some(token) if !tokens.insert(token.clone()) => {
                    return Err(HttpError::Unclear("its list of objects goes in a circle".to_owned()));
                }
                Some(token) => next = Some(token),
                None => return Ok(found),
            }
        }
    }
}

/// The id of the file that a key is. Others' objects, such as a copy in a folder below, are none.
fn id_of(prefix: &str, kind: RepositoryFileKind, listed: &str) -> Option<String> {
    let id = if kind == RepositoryFileKind::Config { "" } else { listed.rsplit('/').next()? };
    (key(prefix, &FileName::new(kind, id)?) == listed).then(|| id.to_owned())
}

/// A list without the elements that we don't need, but for whose form rusty-s3 would refuse all of it.
fn normalize(list: &str) -> String {
    ["Owner", "MaxKeys"].into_iter().fold(with_namespace(list), |list, element| {
        let (start, end) = (format!("<{element}>"), format!("</{element}>"));
        let list = list.replace(&format!("<{element}/>"), "").replace(&format!("<{element} />"), "");
        list.split(&start).map(|part| part.split_once(&end).map_or(part, |(_, after)| after)).collect()
    })
}

/// A list in the namespace of S3. Some compatible stores have another one, or none.
fn with_namespace(list: &str) -> String {
    let root = list
        .split_once("<ListBucketResult")
        .and_then(|(before, rest)| Some((before, rest.split_once('>')?.1)));
    match root {
        Some((before, rest)) => {
            format!("{before}<ListBucketResult xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">{rest}")
        }
        None => list.to_owned(),
    }
}

fn key(prefix: &str, file: &FileName) -> String {
    format!("{prefix}/{}", file.path())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_key_that_was_replaced_signs_the_next_request() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let set =
            |id| std::fs::write(&file, format!("aws_access_key_id={id}\naws_secret_access_key=s")).unwrap();
        set("first");
        let (endpoint, bucket, region) = ("https://s3.example".into(), "atoll".into(), "fra".into());
        let bucket = Bucket::new(&BucketAddress { endpoint, bucket, region }, file.path()).unwrap();
        set("second");
        assert_eq!(bucket.credentials().unwrap().key(), "second");
        for (digest, fields) in [(Some("AA==".to_owned()), "content-md5%3Bhost&"), (None, "host&")] {
            let signed = bucket
                .write("a", &FileName::new(RepositoryFileKind::Config, "").unwrap(), digest.clone())
                .unwrap();
            assert!(signed.url.contains(&format!("X-Amz-SignedHeaders={fields}")), "{signed:?}");
            assert_eq!(signed.content_md5, digest);
        }
    }

    #[test]
    fn lists_of_compatible_stores_are_read() {
        for namespace in [
            "",
            " xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"",
            " xmlns=\"http://doc.s3.amazonaws.com/2006-03-01\"",
        ] {
            let list = format!(
                "<?xml version=\"1.0\"?><ListBucketResult{namespace}><Name>atoll</Name><IsTruncated>false</IsTruncated>\
                 <Contents><Key>a/config</Key><Size>7</Size></Contents></ListBucketResult>"
            );
            let page = ListObjectsV2::parse_response(&with_namespace(&list)).unwrap();
            assert_eq!(
                (page.contents[0].key.as_str(), page.contents[0].size),
                ("a/config", Some(7)),
                "{namespace}"
            );
        }
        assert!(ListObjectsV2::parse_response(&with_namespace("<html></html>")).is_err());
    }

    #[test]
    fn an_owner_in_any_form_does_not_spoil_a_list() {
        let owners =
            ["<Owner/>", "<Owner><DisplayName>a</DisplayName></Owner>", "<Owner><ID>a</ID></Owner>", ""];
        let objects =
            owners.map(|owner| format!("<Contents><Key>k</Key>{owner}<New>1</New></Contents>")).concat();
        let list = format!("<ListBucketResult><MaxKeys>100000</MaxKeys>{objects}</ListBucketResult>");
        assert_eq!(ListObjectsV2::parse_response(&normalize(&list)).unwrap().contents.len(), owners.len());
    }

    #[test]
    fn only_files_of_the_repository_are_listed() {
        let id = "ab".repeat(32);
        assert_eq!(id_of("r", RepositoryFileKind::Data, &format!("r/data/ab/{id}")), Some(id.clone()));
        assert_eq!(id_of("r", RepositoryFileKind::Config, "r/config"), Some(String::new()));
        for (kind, key) in [
            (RepositoryFileKind::Config, "r/config.old"),
            (RepositoryFileKind::Keys, "r/keys/"),
            (RepositoryFileKind::Keys, &format!("r/keys/old/{id}")),
        ] {
            assert_eq!(id_of("r", kind, key), None, "{key}");
        }
    }
}
