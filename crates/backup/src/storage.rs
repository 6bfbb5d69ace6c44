//! The place of a backup: a directory, or a prefix in a bucket of S3-compatible storage.

use crate::BackupId;
use crate::lease::{self, Claim, Contender, Lease};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::client::{HttpError, HttpErrorKind};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{
    BackoffConfig, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode, PutPayload, RetryConfig, UpdateVersion,
};
use protocol::Micros;
use std::os::unix::fs::DirBuilderExt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// How long a request to S3 is retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);

/// The longest pause between two retries.
const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// More retries than fit into [`RETRY_TIMEOUT`], since object_store pauses at least 100 ms and stops at either limit.
const RETRIES_MAX: usize = 1000;

/// How often a conditional write is tried, if it loses its reply or meets the late write of another command.
const WRITES_MAX: usize = 5;

const TAKEN_OVER: &str = "another command has taken over this location, because this one seemed to have stopped";

/// The error code of S3, whose status is that of a missing file.
const NO_BUCKET: &str = "NoSuchBucket";

/// How a location is opened.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Whether a missing directory is created.
    pub creates: bool,
    /// Whether credentials may come from the cloud's metadata service.
    pub instance_credentials: bool,
}

/// An open location. Each file appears whole and durable, or not at all.
pub struct Storage {
    store: Box<dyn ObjectStore>,
    prefix: Path,
    location: String,
    is_directory: bool,
    /// This command, once it holds the lease of a bucket.
    holder: Option<BackupId>,
    /// Whether the store has rejected or ignored the condition of a write.
    lacks_conditions: AtomicBool,
}

impl Storage {
    /// Opens a directory or `s3://BUCKET/PREFIX`. S3 is configured by the `AWS_*` environment variables.
    pub fn open(location: &str, options: Options) -> Result<Self, String> {
        let opened = match location.split_once("://") {
            Some(("s3", rest)) => open_bucket(rest, AmazonS3Builder::from_env(), options),
            Some(_) => Err("give a directory or s3://BUCKET/PREFIX".to_owned()),
            None => open_directory(location, options).map(|store| (store, Path::default())),
        };
        let (store, prefix) = opened.map_err(|why| format!("{location}: {why}"))?;
        let is_directory = !location.contains("://");
        let location = location.trim_end_matches('/').to_owned();
        Ok(Self { store, prefix, location, is_directory, holder: None, lacks_conditions: AtomicBool::new(false) })
    }

    /// Whether the location is a directory. The caller locks that itself, and takes no lease.
    pub fn is_directory(&self) -> bool {
        self.is_directory
    }

    /// Whether the store cannot keep out the writes of a command that has lost its lease.
    pub fn lacks_conditions(&self) -> bool {
        self.lacks_conditions.load(Ordering::Relaxed)
    }

    /// The full name of a file, for messages.
    pub fn name(&self, file: &str) -> String {
        format!("{}/{file}", self.location)
    }

    fn path(&self, file: &str) -> Path {
        self.prefix.parts().chain(file.split('/').map(Into::into)).collect()
    }

    fn failed(&self, file: &str) -> impl Fn(object_store::Error) -> String {
        let name = self.name(file);
        move |error| format!("{name}: {}", explain(&error.to_string()).replace(char::is_control, " "))
    }

    /// The contents of a file, or `None` if it does not exist.
    pub async fn get(&self, file: &str) -> Result<Option<Vec<u8>>, String> {
        Ok(self.get_versioned(file).await?.map(|(bytes, _)| bytes))
    }

    async fn get_versioned(&self, file: &str) -> Result<Option<(Vec<u8>, ObjectMeta)>, String> {
        let found = match self.store.get(&self.path(file)).await {
            Err(error @ object_store::Error::NotFound { .. }) if !error.to_string().contains(NO_BUCKET) => {
                return Ok(None);
            }
            found => found.map_err(self.failed(file))?,
        };
        if found.meta.size > crate::part::BYTES_MAX as u64 {
            return Err(format!("{}: the file is too large to be a part of a backup", self.name(file)));
        }
        let meta = found.meta.clone();
        found.bytes().await.map(|bytes| Some((bytes.into(), meta))).map_err(self.failed(file))
    }

    async fn head(&self, file: &str) -> Result<Option<ObjectMeta>, String> {
        match self.store.head(&self.path(file)).await {
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            found => found.map(Some).map_err(self.failed(file)),
        }
    }

    /// The names of the folders and of the files in `folder`, which may be empty for the location itself.
    pub async fn list(&self, folder: &str) -> Result<(Vec<String>, Vec<String>), String> {
        let path = if folder.is_empty() { self.prefix.clone() } else { self.path(folder) };
        let listed = self.store.list_with_delimiter(Some(&path)).await.map_err(self.failed(folder))?;
        let name = |path: &Path| path.filename().map(str::to_owned);
        let files = listed.objects.iter().filter_map(|object| name(&object.location)).collect();
        Ok((listed.common_prefixes.iter().filter_map(name).collect(), files))
    }

    /// Whether a file exists.
    pub async fn has(&self, file: &str) -> Result<bool, String> {
        Ok(self.head(file).await?.is_some())
    }

    /// Creates or replaces a file. Fails if this command has lost its lease.
    pub async fn put(&self, file: &str, bytes: Vec<u8>) -> Result<(), String> {
        let payload = PutPayload::from(bytes);
        if let Some(holder) = self.holder {
            for _ in 0..WRITES_MAX {
                // In this order, whatever a later holder writes to the file fails the condition.
                let seen = self.head(file).await?;
                self.own_lease(holder).await?;
                if self.put_if(file, payload.clone(), seen).await? {
                    return Ok(());
                }
            }
            return Err(self.unwritten(file));
        }
        self.store.put(&self.path(file), payload).await.map_err(self.failed(file))?;
        // An interrupted write to a directory leaves its staging file, `FILE#N` with the first free number.
        let mut number = 1;
        while self.is_directory && std::fs::remove_file(format!("{}#{number}", self.name(file))).is_ok() {
            number += 1;
        }
        Ok(())
    }

    /// Removes a file, if it exists.
    pub async fn delete(&self, file: &str) -> Result<(), String> {
        match self.store.delete(&self.path(file)).await {
            Err(object_store::Error::NotFound { .. }) => Ok(()),
            deleted => deleted.map_err(self.failed(file)),
        }
    }

    /// Writes a file unless it has changed since it was `seen`. Returns false if it has, or if the reply was lost.
    async fn put_if(&self, file: &str, payload: PutPayload, seen: Option<ObjectMeta>) -> Result<bool, String> {
        let mode = match seen {
            _ if self.lacks_conditions() => PutMode::Overwrite,
            Some(ObjectMeta { e_tag, version, .. }) => PutMode::Update(UpdateVersion { e_tag, version }),
            None => PutMode::Create,
        };
        match self.store.put_opts(&self.path(file), payload, mode.into()).await {
            Ok(_) => Ok(true),
            Err(object_store::Error::AlreadyExists { .. } | object_store::Error::Precondition { .. }) => Ok(false),
            Err(error) if is_reply_lost(&error) => Ok(false),
            Err(error) if is_unsupported(&error) && !self.lacks_conditions.swap(true, Ordering::Relaxed) => Ok(false),
            Err(error) => Err(self.failed(file)(error)),
        }
    }

    fn unwritten(&self, file: &str) -> String {
        format!("{}: the store has not confirmed any of {WRITES_MAX} writes", self.name(file))
    }

    async fn lease(&self) -> Result<(Lease, Option<ObjectMeta>), String> {
        let Some((bytes, meta)) = self.get_versioned(lease::FILE).await? else { return Ok((Lease::default(), None)) };
        // A directory that was copied into the bucket may have brought its empty lock file.
        Ok((Lease::decode(&bytes).unwrap_or_default(), Some(meta)))
    }

    async fn own_lease(&self, holder: BackupId) -> Result<(Lease, Option<ObjectMeta>), String> {
        let (lease, seen) = self.lease().await?;
        if lease.holder == Some(holder) { Ok((lease, seen)) } else { Err(format!("{}: {TAKEN_OVER}", self.location)) }
    }

    /// Takes one step towards the lease of a bucket. Call it again after [`Claim::Wait`]; after [`Claim::Take`] the lease
    /// is held, and must be [renewed](Self::renew).
    pub async fn claim(&mut self, contender: &mut Contender, now: Micros) -> Result<Claim, String> {
        let (found, seen) = self.lease().await?;
        let claim = contender.step(now, &found);
        let Claim::Take(lease) = &claim else { return Ok(claim) };
        let payload = PutPayload::from(lease.encode());
        if !self.put_if(lease::FILE, payload.clone(), seen).await? {
            return contender.on_failed_write().then_some(Claim::Wait).ok_or_else(|| self.unwritten(lease::FILE));
        }
        // The file exists, so only a store that ignores conditions creates it again.
        if self.put_if(lease::FILE, payload, None).await? {
            self.lacks_conditions.store(true, Ordering::Relaxed);
        }
        self.holder = lease.holder;
        Ok(claim)
    }

    /// Shows that this command still runs, and makes a change to its lease. Does nothing without one.
    pub async fn renew(&self, change: impl Fn(&mut Lease)) -> Result<(), String> {
        let Some(holder) = self.holder else { return Ok(()) };
        for _ in 0..WRITES_MAX {
            let (mut lease, seen) = self.own_lease(holder).await?;
            lease.renewals += 1;
            change(&mut lease);
            if self.put_if(lease::FILE, lease.encode().into(), seen).await? {
                return Ok(());
            }
        }
        Err(self.unwritten(lease::FILE))
    }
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
    let first: &(dyn std::error::Error + 'static) = error;
    let causes = std::iter::successors(Some(first), |cause| cause.source());
    let mut kinds = causes.filter_map(|cause| cause.downcast_ref::<HttpError>()).map(HttpError::kind);
    kinds.any(|kind| matches!(kind, HttpErrorKind::Timeout | HttpErrorKind::Interrupted))
}

/// object_store has no type for the status of a reply.
fn is_unsupported(error: &object_store::Error) -> bool {
    let text = error.to_string();
    matches!(error, object_store::Error::NotImplemented { .. })
        || text.contains("501 Not Implemented")
        || text.contains("ETag required")
}

fn open_directory(dir: &str, options: Options) -> Result<Box<dyn ObjectStore>, String> {
    if options.creates {
        // A backup holds all rows and the password hashes.
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(|error| error.to_string())?;
    }
    std::fs::read_dir(dir).map_err(|error| error.to_string())?;
    Ok(Box::new(LocalFileSystem::new_with_prefix(dir).map_err(|error| error.to_string())?.with_fsync(true)))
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
