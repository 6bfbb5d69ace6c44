//! A folder of a store, whose files are read with their checks and perhaps decrypted.

use crate::effects::{Listing, Store};
use crate::text::plain;
use crate::{Env, Error};
use backup::part::PartId;
use backup::{Cipher, Envelope, Manifest, Segment, SegmentId};
use cql_txn::Schema;
use cql_txn::roles::Catalog;
use protocol::{Bytes, Entry, Key};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::rc::Rc;

/// Binds the encrypted roles of a manifest to that use.
const ROLES_LABEL: &[u8] = b"roles";

/// Where a backup is.
#[derive(Clone)]
pub struct Location {
    pub(crate) env: Env,
    pub(crate) store: Rc<dyn Store>,
    /// Empty for the store's own location.
    pub(crate) folder: String,
    cipher: Option<Rc<dyn Cipher>>,
}

/// A file whose checksum is right.
pub(crate) struct Checked<T> {
    /// The stored form.
    pub(crate) stored: Vec<u8>,
    pub(crate) encrypted_for: Option<String>,
    pub(crate) contents: T,
}

/// The entries of a part; `None` if the command cannot decrypt them.
pub(crate) type Entries = Option<Vec<(Key, Entry)>>;

impl Location {
    /// With a `cipher`, the command encrypts what it writes.
    pub fn new(env: Env, store: Rc<dyn Store>, cipher: Option<Rc<dyn Cipher>>) -> Self {
        Self { env, store, folder: String::new(), cipher }
    }

    pub(crate) fn join(&self, folder: &str) -> Self {
        Self { folder: self.path(folder), ..self.clone() }
    }

    pub(crate) fn path(&self, file: &str) -> String {
        format!("{}/{file}", self.folder).trim_matches('/').to_owned()
    }

    /// The full name of a file, or of the location if that is empty, for messages.
    pub(crate) fn name(&self, file: &str) -> String {
        plain(format!("{}/{}", self.store.name(), self.path(file)).trim_end_matches('/'))
    }

    pub(crate) fn damaged(&self, file: &str, why: &str) -> Error {
        Error::Damaged(format!("{}: {why}", self.name(file)))
    }

    pub(crate) async fn get(&self, file: &str) -> Result<Option<Vec<u8>>, Error> {
        Ok(self.store.get(self.path(file)).await?.map(|(bytes, _)| bytes))
    }

    pub(crate) async fn has(&self, file: &str) -> Result<bool, Error> {
        Ok(self.store.head(self.path(file)).await?.is_some())
    }

    pub(crate) async fn list(&self, folder: &str) -> Result<Listing, Error> {
        self.store.list(self.path(folder)).await
    }

    /// Removes a file, if it exists.
    pub async fn delete(&self, file: &str) -> Result<(), Error> {
        self.store.delete(self.path(file)).await
    }

    /// A record in JSON with its checksum.
    pub(crate) async fn record<T: Serialize + DeserializeOwned>(&self, file: &str) -> Result<Option<T>, Error> {
        let Some(bytes) = self.get(file).await? else { return Ok(None) };
        Manifest::open(&bytes).map(Some).map_err(|why| self.damaged(file, &why))
    }

    /// The manifest and its schema. The roles are empty if the command cannot decrypt them.
    pub(crate) async fn manifest(&self) -> Result<Option<(Manifest, Schema)>, Error> {
        let Some(mut manifest) = self.record::<Manifest>(Manifest::FILE).await? else { return Ok(None) };
        if let Some(public_key) = &manifest.encrypted_for {
            let roles = self.decrypt(Manifest::FILE, public_key, ROLES_LABEL, &manifest.roles)?;
            manifest.roles = roles.unwrap_or_default().into();
        }
        let unreadable =
            |error| self.damaged(Manifest::FILE, &format!("{error}; use the accordd that wrote it, or a later one"));
        if !manifest.roles.is_empty() {
            Catalog::decode(&manifest.roles).map_err(unreadable)?;
        }
        let schema = Schema::decode(&manifest.schema).map_err(unreadable)?;
        Ok(Some((manifest, schema)))
    }

    pub(crate) async fn part(&self, id: PartId) -> Result<Checked<Entries>, Error> {
        self.read(&id.file(), &id.label(), |bytes| id.decode(bytes).map(Some), |_| Ok(None)).await
    }

    /// A segment, or its outline if the command cannot decrypt it.
    pub(crate) async fn segment(&self, id: &SegmentId) -> Result<Checked<Segment>, Error> {
        let decode = |bytes: &[u8]| Segment::decode(id, bytes);
        self.read(&id.file(), &id.label(), decode, decode).await
    }

    async fn read<T>(
        &self,
        file: &str,
        label: &[u8],
        decode: impl Fn(&[u8]) -> Result<T, &'static str>,
        decode_outline: impl Fn(&[u8]) -> Result<T, &'static str>,
    ) -> Result<Checked<T>, Error> {
        let damaged = |why: &str| self.damaged(file, why);
        let stored = self.get(file).await?.ok_or_else(|| damaged("the file is missing"))?;
        let Some(envelope) = Envelope::decode(label, &stored).map_err(damaged)? else {
            return Ok(Checked { contents: decode(&stored).map_err(damaged)?, stored, encrypted_for: None });
        };
        let contents = match self.decrypt(file, &envelope.public_key, label, &envelope.contents)? {
            Some(plain) => decode(&plain),
            None => decode_outline(&envelope.outline),
        };
        Ok(Checked { contents: contents.map_err(damaged)?, stored, encrypted_for: Some(envelope.public_key) })
    }

    /// `None` if the command has no secret key.
    fn decrypt(&self, file: &str, public_key: &str, label: &[u8], bytes: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let Some(cipher) = self.cipher.as_ref().filter(|cipher| cipher.has_secret()) else { return Ok(None) };
        if cipher.public_key() != public_key {
            let name = self.name(file);
            return Err(Error::Config(format!("{name} is encrypted for another key, {}", plain(public_key))));
        }
        cipher.decrypt(label, bytes).map(Some).ok_or_else(|| self.damaged(file, "the file cannot be decrypted"))
    }

    /// Fails unless the command can read the rows of a file that is `encrypted_for` this key.
    pub(crate) fn check_readable(&self, encrypted_for: Option<&String>) -> Result<(), Error> {
        match encrypted_for {
            Some(key) if self.cipher.as_ref().is_none_or(|cipher| !cipher.has_secret()) => {
                Err(Error::Config(format!("the backup is encrypted for {}; pass --secret-key", plain(key))))
            }
            _ => Ok(()),
        }
    }

    /// The key for which the command encrypts.
    pub(crate) fn public_key(&self) -> Option<String> {
        self.cipher.as_ref().map(|cipher| cipher.public_key())
    }

    /// Fails unless the command would continue a backup with the key that it has begun with.
    pub(crate) fn check_same_key(&self, encrypted_for: Option<&String>) -> Result<(), Error> {
        let name = self.name("");
        match encrypted_for {
            _ if encrypted_for == self.public_key().as_ref() => Ok(()),
            Some(key) => Err(Error::Config(format!(
                "{name} is encrypted; pass --encrypt-for {}, or choose another location",
                plain(key)
            ))),
            None => Err(Error::Config(format!("{name} is not encrypted; choose another location for --encrypt-for"))),
        }
    }

    /// The roles as a manifest stores them.
    pub(crate) fn stored_roles(&self, roles: Bytes) -> Result<Bytes, Error> {
        let Some(cipher) = &self.cipher else { return Ok(roles) };
        cipher.encrypt(ROLES_LABEL, &roles).map(Bytes::from).map_err(Error::Failed)
    }

    pub(crate) fn stored_part(&self, id: PartId, entries: &[(Key, Entry)]) -> Result<Vec<u8>, Error> {
        let plain = id.encode(entries).map_err(Error::Failed)?;
        self.enveloped(&id.label(), plain, || Ok(Vec::new())).map_err(Error::Failed)
    }

    pub(crate) fn stored_segment(&self, id: &SegmentId, segment: &Segment) -> Result<Vec<u8>, Error> {
        let plain = segment.encode(id).map_err(Error::Failed)?;
        self.enveloped(&id.label(), plain, || segment.outline().encode(id)).map_err(Error::Failed)
    }

    fn enveloped(
        &self,
        label: &[u8],
        plain: Vec<u8>,
        outline: impl FnOnce() -> Result<Vec<u8>, String>,
    ) -> Result<Vec<u8>, String> {
        let Some(cipher) = &self.cipher else { return Ok(plain) };
        let contents = cipher.encrypt(label, &plain)?.into();
        Envelope { public_key: cipher.public_key(), outline: outline()?.into(), contents }.encode(label)
    }
}
