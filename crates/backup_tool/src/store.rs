//! The place of a backup: a directory, or a prefix in a bucket of S3-compatible storage.

use backup_commands::Error;
use backup_commands::effects::{Condition, Exclusion, FileVersion, Listing, Pending, Store, VersionedFile, Written};
use backup_commands::text::plain;
use journal::DirLock;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::client::{HttpError, HttpErrorKind};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{
    BackoffConfig, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode, PutPayload, RetryConfig, UpdateVersion,
};
use std::cell::{Cell, OnceCell};
use std::io::ErrorKind;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// How long a request to S3 is retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);

/// The longest pause between two retries.
const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// More retries than fit into [`RETRY_TIMEOUT`], since object_store pauses at least 100 ms and stops at either limit.
const RETRIES_MAX: usize = 1000;

/// The pause before a write is repeated that the store has found too slow.
const SLOW_WRITE_PAUSE: Duration = Duration::from_millis(500);

/// The error code of S3, whose status is that of a missing file.
const NO_BUCKET: &str = "NoSuchBucket";

/// How a location is opened.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Options {
    /// Whether a missing directory is created when the command locks it.
    pub creates: bool,
    /// Whether credentials may come from the cloud's metadata service.
    pub instance_credentials: bool,
}

/// An open location.
pub(crate) struct Storage {
    store: Rc<dyn ObjectStore>,
    /// Takes the writes once the store has demanded a checksum, as one with Object Lock does. Other stores reject those.
    with_checksums: OnceCell<Box<dyn ObjectStore>>,
    options: Options,
    prefix: Path,
    location: String,
    is_directory: bool,
    /// Whether the store wants the entity tag in `If-Match` without its quotes, as some versions of Ceph do.
    wants_bare_tags: Cell<bool>,
    /// Whether this command has locked the directory.
    has_lock: Cell<bool>,
}

impl Storage {
    /// Opens a directory or `s3://BUCKET/PREFIX`. S3 is configured by the `AWS_*` environment variables.
    pub(crate) fn open(location: &str, options: Options) -> Result<Self, String> {
        let opened = match location.split_once("://") {
            Some(("s3", rest)) => open_bucket(rest, AmazonS3Builder::from_env(), options),
            Some(_) => Err("give a directory or s3://BUCKET/PREFIX".to_owned()),
            // An earlier release may have written a backup to such a directory.
            None if is_mistyped_url(location) && (options.creates || !std::path::Path::new(location).is_dir()) => {
                Err("write s3://BUCKET/PREFIX, or begin the name of a directory with ./".to_owned())
            }
            None => open_directory(location, options).map_err(|error| error.to_string()),
        };
        let (store, prefix) = opened.map_err(|why| format!("{location}: {why}"))?;
        let location = location.trim_end_matches('/').to_owned();
        Ok(Self::new(store.into(), prefix, location, options))
    }

    fn new(store: Rc<dyn ObjectStore>, prefix: Path, location: String, options: Options) -> Self {
        Self {
            store,
            with_checksums: OnceCell::new(),
            options,
            prefix,
            is_directory: !location.contains("://"),
            location,
            wants_bare_tags: Cell::new(false),
            has_lock: Cell::new(false),
        }
    }

    fn full_name(&self, file: &str) -> String {
        format!("{}/{file}", self.location)
    }

    fn path(&self, file: &str) -> Path {
        self.prefix.parts().chain(file.split('/').filter(|name| !name.is_empty()).map(Into::into)).collect()
    }

    fn failed(&self, file: &str, error: &object_store::Error) -> Error {
        let text = plain(format!("{}: {}", self.full_name(file), explain(&error.to_string())));
        if is_out_of_space(error) {
            Error::NoSpace(text)
        } else if is_refusal(error) && !is_slow_request(error) {
            Error::Failed(text)
        } else {
            Error::Unavailable(text)
        }
    }

    /// A mount that is gone leaves an empty directory or none. Files that went there would vanish when it returns.
    fn check_present(&self) -> Result<(), Error> {
        let lock = self.full_name(backup::bucket_lock::FILE);
        if self.has_lock.get() && !std::path::Path::new(&lock).exists() {
            return Err(Error::Unavailable(format!(
                "{lock} is gone; bring the directory back, or start the command again"
            )));
        }
        Ok(())
    }

    /// object_store repeats no request with status 400, although S3 uses that for two answers that ask for another try.
    async fn send(&self, file: &str, payload: PutPayload, mode: PutMode) -> object_store::Result<()> {
        let began = Instant::now();
        loop {
            let with_checksums = self.with_checksums.get();
            let store = with_checksums.map_or(&*self.store, |store| &**store);
            let Err(error) = store.put_opts(&self.path(file), payload.clone(), mode.clone().into()).await else {
                return Ok(());
            };
            if is_slow_request(&error) && began.elapsed() < RETRY_TIMEOUT {
                tokio::time::sleep(SLOW_WRITE_PAUSE).await;
            } else if with_checksums.is_none()
                && demands_checksum(&error)
                && let Some(rest) = self.location.strip_prefix("s3://")
            {
                let builder = AmazonS3Builder::from_env().with_checksum_algorithm(Checksum::SHA256);
                let (store, _) = open_bucket(rest, builder, self.options).map_err(|_| error)?;
                self.with_checksums.get_or_init(|| store);
            } else {
                return Err(error);
            }
        }
    }

    async fn write(&self, file: &str, payload: PutPayload, mode: PutMode) -> Result<Written, Error> {
        let has_condition = mode != PutMode::Overwrite;
        match self.send(file, payload, mode).await {
            Ok(()) => Ok(Written::Stored),
            Err(object_store::Error::AlreadyExists { .. } | object_store::Error::Precondition { .. }) => {
                Ok(Written::Unconfirmed)
            }
            Err(error) if is_reply_lost(&error) => Ok(Written::Unconfirmed),
            Err(error) if has_condition && is_unsupported(&error) => Ok(Written::Unsupported),
            Err(error) => Err(self.failed(file, &error)),
        }
    }

    /// A store that refuses the write although the file is unchanged gets the other spelling of the tag.
    async fn replace(&self, file: &str, payload: PutPayload, seen: FileVersion) -> Result<Written, Error> {
        let mode = |is_bare: bool| {
            let e_tag = seen.tag.as_deref().map(|tag| if is_bare { tag.trim_matches('"') } else { tag }.to_owned());
            PutMode::Update(UpdateVersion { e_tag, version: seen.id.clone() })
        };
        let is_bare = self.wants_bare_tags.get();
        let written = self.write(file, payload.clone(), mode(is_bare)).await?;
        if written != Written::Unconfirmed || self.head(file.to_owned()).await?.as_ref() != Some(&seen) {
            return Ok(written);
        }
        let written = self.write(file, payload, mode(!is_bare)).await?;
        if written == Written::Stored {
            self.wants_bare_tags.set(!is_bare);
        }
        Ok(written)
    }
}

fn version_of(meta: &ObjectMeta) -> FileVersion {
    FileVersion { tag: meta.e_tag.clone(), id: meta.version.clone() }
}

impl Store for Storage {
    fn name(&self) -> &str {
        &self.location
    }

    fn get(&self, file: String) -> Pending<'_, Result<Option<VersionedFile>, Error>> {
        Box::pin(async move {
            let found = match self.store.get(&self.path(&file)).await {
                Err(error @ object_store::Error::NotFound { .. }) if !answer_of(&error).contains(NO_BUCKET) => {
                    return Ok(None);
                }
                found => found.map_err(|error| self.failed(&file, &error))?,
            };
            if found.meta.size > backup::part::BYTES_MAX as u64 {
                return Err(Error::Damaged(format!(
                    "{}: the file is too large to be a part of a backup",
                    self.full_name(&file)
                )));
            }
            let version = version_of(&found.meta);
            let bytes = found.bytes().await.map_err(|error| self.failed(&file, &error))?;
            Ok(Some((bytes.into(), version)))
        })
    }

    fn head(&self, file: String) -> Pending<'_, Result<Option<FileVersion>, Error>> {
        Box::pin(async move {
            match self.store.head(&self.path(&file)).await {
                Ok(meta) => Ok(Some(version_of(&meta))),
                Err(object_store::Error::NotFound { .. }) => Ok(None),
                Err(error) => Err(self.failed(&file, &error)),
            }
        })
    }

    fn put(&self, file: String, bytes: Vec<u8>, condition: Condition) -> Pending<'_, Result<Written, Error>> {
        Box::pin(async move {
            self.check_present()?;
            let written = match condition {
                Condition::Always => self.write(&file, bytes.into(), PutMode::Overwrite).await?,
                Condition::Missing => self.write(&file, bytes.into(), PutMode::Create).await?,
                Condition::Unchanged(seen) => self.replace(&file, bytes.into(), seen).await?,
            };
            // An interrupted write to a directory leaves its staging file, `FILE#N` with the first free number.
            let mut number = 1;
            while self.is_directory && std::fs::remove_file(format!("{}#{number}", self.full_name(&file))).is_ok() {
                number += 1;
            }
            Ok(written)
        })
    }

    fn delete(&self, file: String) -> Pending<'_, Result<(), Error>> {
        Box::pin(async move {
            match self.store.delete(&self.path(&file)).await {
                Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
                Err(error) => Err(self.failed(&file, &error)),
            }
        })
    }

    fn list(&self, folder: String) -> Pending<'_, Result<Listing, Error>> {
        Box::pin(async move {
            self.check_present()?;
            let listed = self.store.list_with_delimiter(Some(&self.path(&folder))).await;
            let listed = listed.map_err(|error| self.failed(&folder, &error))?;
            let name = |path: &Path| path.filename().map(str::to_owned);
            let files = listed.objects.iter().filter_map(|object| name(&object.location)).collect();
            Ok(Listing { folders: listed.common_prefixes.iter().filter_map(name).collect(), files })
        })
    }

    fn lock(&self, folder: &str) -> Result<Exclusion, Error> {
        if !self.is_directory {
            return Ok(Exclusion::NeedsBucketLock);
        }
        self.check_present()?;
        let dir = std::path::PathBuf::from(self.full_name(folder));
        // A backup holds all rows and the password hashes.
        if let Err(error) = files::create_private_dir(&dir) {
            let text = format!("{}: {error}", dir.display());
            return Err(if error.kind() == ErrorKind::StorageFull {
                Error::Unavailable(text)
            } else {
                Error::Config(text)
            });
        }
        // The lock file of a backup is empty, or is the lock from a copy of a bucket. That of a node holds a process id.
        let file = dir.join(backup::bucket_lock::FILE);
        if std::fs::read(&file)
            .is_ok_and(|bytes| !bytes.is_empty() && backup::bucket_lock::BucketLock::decode(&bytes).is_none())
        {
            let file = file.display();
            return Err(Error::Failed(format!(
                "{file} belongs to a node's data directory or to another program; choose another location"
            )));
        }
        Ok(match DirLock::acquire(&dir) {
            Ok(lock) => {
                self.has_lock.set(self.has_lock.get() || folder.is_empty());
                Exclusion::Locked(Box::new(lock))
            }
            Err(journal::Error::Locked { .. }) => Exclusion::Busy,
            Err(error) => Exclusion::Unprotected(error.to_string()),
        })
    }

    fn parent(&self) -> Option<(Rc<dyn Store>, String)> {
        if self.is_directory {
            let dir = std::path::absolute(&self.location).ok()?;
            let existing = dir.ancestors().find(|dir| dir.exists())?;
            let dir = existing.canonicalize().ok()?.join(dir.strip_prefix(existing).ok()?);
            let parent = Self::open(dir.parent()?.to_str()?, self.options).ok()?;
            return Some((Rc::new(parent), dir.file_name()?.to_str()?.to_owned()));
        }
        let mut parts = Vec::from_iter(self.prefix.parts());
        parts.pop()?;
        let (location, name) = self.location.rsplit_once('/')?;
        let parent = Self::new(Rc::clone(&self.store), Path::from_iter(parts), location.to_owned(), self.options);
        Some((Rc::new(parent), name.to_owned()))
    }

    fn tidy(&self, folder: &str) {
        if !self.is_directory {
            return;
        }
        let is_staged = |name: &str| {
            let Some((file, number)) = name.rsplit_once('#') else { return false };
            number.parse::<u32>().is_ok() && (file.ends_with(".part") || file.ends_with(".json"))
        };
        // What cannot be removed only takes space, and a folder that has other files stays.
        for entry in std::fs::read_dir(self.full_name(folder)).into_iter().flatten().flatten() {
            if entry.file_name().to_str().is_some_and(is_staged) {
                let _ = std::fs::remove_file(entry.path());
            }
        }
        let _ = std::fs::remove_dir(self.full_name(folder));
    }
}

/// Whether a name without `://` was meant as a bucket. Tools that normalise paths turn `s3://` into `s3:/`.
fn is_mistyped_url(location: &str) -> bool {
    let lower = location.to_ascii_lowercase();
    ["s3:", "s3//", "s3a:/", "gs:/", "http:/", "https:/", "file:/"].iter().any(|start| lower.starts_with(start))
}

fn causes(error: &object_store::Error) -> impl Iterator<Item = &(dyn std::error::Error + 'static)> {
    let first: &(dyn std::error::Error + 'static) = error;
    std::iter::successors(Some(first), |cause| (*cause).source())
}

fn io_kind(error: &object_store::Error) -> Option<ErrorKind> {
    causes(error).find_map(|cause| cause.downcast_ref::<std::io::Error>()).map(std::io::Error::kind)
}

/// The status and the body of a reply from S3, for which object_store has no public type. The outer errors add the name of
/// the file, which may have any words.
fn answer_of(error: &object_store::Error) -> String {
    let innermost = causes(error).last().filter(|_| io_kind(error).is_none());
    innermost.map(ToString::to_string).unwrap_or_default()
}

fn is_slow_request(error: &object_store::Error) -> bool {
    answer_of(error).contains("<Code>RequestTimeout</Code>")
}

fn demands_checksum(error: &object_store::Error) -> bool {
    let text = answer_of(error).to_ascii_lowercase();
    text.contains("400 bad request") && (text.contains("md5") || text.contains("checksum"))
}

/// Ceph and MinIO have codes for it. Other servers pass on the words of their operating system.
fn is_out_of_space(error: &object_store::Error) -> bool {
    let text = answer_of(error);
    matches!(io_kind(error), Some(ErrorKind::StorageFull | ErrorKind::QuotaExceeded))
        || ["No space left", "quota exceeded", "QuotaExceeded", "StorageFull"].iter().any(|words| text.contains(words))
}

/// Whether the cause is in the credentials or the location, and not an outage.
fn is_refusal(error: &object_store::Error) -> bool {
    use object_store::Error::{NotFound, PermissionDenied, Unauthenticated};
    let text = answer_of(error);
    matches!(error, NotFound { .. } | PermissionDenied { .. } | Unauthenticated { .. })
        || io_kind(error) == Some(ErrorKind::PermissionDenied)
        || ["400 Bad Request", "403 Forbidden", NO_BUCKET].iter().any(|words| text.contains(words))
}

/// Replaces the XML of an error from S3 by its code and message.
fn explain(error: &str) -> String {
    let field = |name: &str| Some(error.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
    match (field("Code"), field("Message")) {
        (Some(NO_BUCKET), _) => "the bucket does not exist; check its name, or create it first".to_owned(),
        (Some(code), Some(message)) => format!("the store answers {code}: {message}"),
        (Some(code), None) => format!("the store answers {code}"),
        (None, _) => error.to_owned(),
    }
}

/// object_store repeats a conditional write only if it knows that the request was not sent.
fn is_reply_lost(error: &object_store::Error) -> bool {
    let mut kinds = causes(error).filter_map(|cause| cause.downcast_ref::<HttpError>()).map(HttpError::kind);
    kinds.any(|kind| matches!(kind, HttpErrorKind::Timeout | HttpErrorKind::Interrupted))
}

fn is_unsupported(error: &object_store::Error) -> bool {
    let text = answer_of(error);
    matches!(error, object_store::Error::NotImplemented { .. })
        || text.contains("501 Not Implemented")
        || text.contains("ETag required")
}

/// Creates nothing, so that a command which is refused leaves no directory behind.
fn open_directory(dir: &str, options: Options) -> std::io::Result<(Box<dyn ObjectStore>, Path)> {
    match std::fs::read_dir(dir) {
        Err(error) if options.creates && error.kind() == ErrorKind::NotFound => {}
        opened => drop(opened?),
    }
    let dir = std::path::absolute(dir)?;
    let existing = dir.ancestors().find(|dir| dir.exists()).unwrap_or(&dir);
    let missing = dir.strip_prefix(existing).map_err(std::io::Error::other)?;
    let prefix = Path::parse(Vec::from_iter(missing.iter().map(|name| name.to_string_lossy())).join("/"));
    let store = LocalFileSystem::new_with_prefix(existing).map_err(std::io::Error::other)?.with_fsync(true);
    Ok((Box::new(store), prefix.map_err(std::io::Error::other)?))
}

/// Sends no request.
fn open_bucket(rest: &str, builder: AmazonS3Builder, options: Options) -> Result<(Box<dyn ObjectStore>, Path), String> {
    let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    if bucket.is_empty() || !bucket.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte)) {
        return Err("the bucket name is not valid; write s3://BUCKET/PREFIX".to_owned());
    }
    let value = |key| builder.get_config_value(&key).filter(|value| !value.is_empty());
    let has_keys = value(AmazonS3ConfigKey::AccessKeyId).and(value(AmazonS3ConfigKey::SecretAccessKey)).is_some();
    if !has_keys && !options.instance_credentials {
        return Err("set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or pass --instance-credentials".to_owned());
    }
    let endpoint = value(AmazonS3ConfigKey::S3Endpoint).or(value(AmazonS3ConfigKey::Endpoint));
    let url = endpoint.map(|text| reqwest::Url::parse(&text).ok().filter(|url| url.scheme().starts_with("http")));
    if url.as_ref().is_some_and(Option::is_none) {
        return Err("AWS_ENDPOINT_URL must be a URL such as https://s3.example.com".to_owned());
    }
    let allows_http = value(AmazonS3ConfigKey::Client(object_store::ClientConfigKey::AllowHttp));
    if url.flatten().is_some_and(|url| url.scheme() == "http") && allows_http.is_none_or(|text| text == "false") {
        return Err("the endpoint does not encrypt; use https, or set AWS_ALLOW_HTTP=true".to_owned());
    }
    // It fails if the process has a provider already.
    #[allow(deprecated, reason = "ring has no post-quantum key exchange, but builds much faster than aws-lc")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let backoff = BackoffConfig { max_backoff: BACKOFF_MAX, ..BackoffConfig::default() };
    let retry = RetryConfig { backoff, max_retries: RETRIES_MAX, retry_timeout: RETRY_TIMEOUT };
    // The commands delete one file at a time, and some stores lack the request for several.
    let builder = builder.with_disable_bulk_delete(true);
    let store = builder.with_bucket_name(bucket).with_retry(retry).build().map_err(|error| error.to_string())?;
    Ok((Box::new(store), Path::parse(prefix).map_err(|error| error.to_string())?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_of_the_store_has_no_xml() {
        let error = "403: <?xml version=\"1.0\"?><Error><Code>AccessDenied</Code><Message>Not yours.</Message></Error>";
        assert_eq!(explain(error), "the store answers AccessDenied: Not yours.");
        assert_eq!(explain("timed out"), "timed out");
    }

    #[test]
    fn an_error_of_a_directory_is_judged_by_its_kind_and_not_by_a_name() {
        for (kind, verdicts) in [
            (ErrorKind::StorageFull, [true, false]),
            (ErrorKind::PermissionDenied, [false, true]),
            (ErrorKind::TimedOut, [false, false]),
        ] {
            let source = Box::new(std::io::Error::new(kind, "/mnt/StorageFull/403 Forbidden"));
            let error = object_store::Error::Generic { store: "LocalFileSystem", source };
            assert_eq!([is_out_of_space(&error), is_refusal(&error)], verdicts, "{kind}");
        }
    }

    #[test]
    fn a_bucket_needs_a_valid_name_explicit_credentials_and_consent_to_plain_http() {
        let local = || AmazonS3Builder::new().with_endpoint("http://127.0.0.1:31999");
        let keyed = || local().with_access_key_id("key").with_secret_access_key("secret");
        for (rest, builder, expected) in [
            ("bucket/prefix", local(), "set AWS_ACCESS_KEY_ID"),
            ("bucket", local().with_access_key_id("").with_secret_access_key(""), "set AWS_ACCESS_KEY_ID"),
            ("bucket", keyed(), "AWS_ALLOW_HTTP"),
            ("bucket", keyed().with_endpoint("127.0.0.1:31999"), "must be a URL"),
            ("a b/prefix", keyed(), "bucket name"),
        ] {
            let refusal = open_bucket(rest, builder, Options { creates: false, instance_credentials: false }).err();
            assert!(refusal.as_ref().is_some_and(|why| why.contains(expected)), "{rest}: {refusal:?}");
        }
    }
}
