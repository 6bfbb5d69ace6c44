//! The keys of encrypted backups, and `accordd backup keygen`.
//!
//! Each file is one message of HPKE (RFC 9180) in its base mode, with X25519, HKDF-SHA256 and ChaCha20-Poly1305: the
//! encapsulated key, and then the ciphertext. The label of the file is the associated data.

use backup::Cipher;
use backup_commands::Error;
use hpke::aead::ChaCha20Poly1305;
use hpke::kdf::HkdfSha256;
use hpke::kem::X25519HkdfSha256 as X25519;
use hpke::{Deserializable, Kem, OpModeR, OpModeS, Serializable};
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

const INFO: &[u8] = b"accordd backup 1";

const PUBLIC_PREFIX: &str = "accordd-public-";
const SECRET_PREFIX: &str = "ACCORDD-SECRET-";

/// The size of a public, a secret and an encapsulated key.
const KEY_BYTES: usize = 32;

/// A larger file is not a key.
const FILE_BYTES_MAX: u64 = 64 << 10;

/// A public key, perhaps with its secret key.
pub(crate) struct Keys {
    public: <X25519 as Kem>::PublicKey,
    secret: Option<<X25519 as Kem>::PrivateKey>,
}

/// Any 32 bytes are a public key. Without the checksum, a typing error would give a backup that no key decrypts.
fn key_text(prefix: &str, key: &[u8]) -> String {
    format!("{prefix}{}{:08x}", hex::encode(key), crc32fast::hash(key))
}

fn key_bytes(prefix: &str, text: &str) -> Option<Vec<u8>> {
    let bytes = hex::decode(text.trim().strip_prefix(prefix)?).ok()?;
    let (key, checksum) = bytes.split_at_checked(KEY_BYTES)?;
    (checksum == crc32fast::hash(key).to_be_bytes()).then(|| key.to_vec())
}

impl Keys {
    /// The error does not repeat the text, which may be a secret key.
    pub(crate) fn of_public(text: &str) -> Result<Self, Error> {
        let public = key_bytes(PUBLIC_PREFIX, text).and_then(|bytes| Deserializable::from_bytes(&bytes).ok());
        let problem =
            if text.starts_with(PUBLIC_PREFIX) { "has a typing error or is cut off" } else { "is not a public key" };
        let advice = format!("give the line {PUBLIC_PREFIX}... that `accordd backup keygen` has printed");
        let public = public.ok_or_else(|| Error::Config(format!("the value of --encrypt-for {problem}; {advice}")))?;
        Ok(Self { public, secret: None })
    }

    fn of_secret(text: &str) -> Option<Self> {
        let secret = Deserializable::from_bytes(&text.lines().find_map(|line| key_bytes(SECRET_PREFIX, line))?).ok()?;
        Some(Self { public: X25519::sk_to_pk(&secret), secret: Some(secret) })
    }

    pub(crate) fn read(path: &Path) -> Result<Self, Error> {
        if path.to_string_lossy().starts_with(SECRET_PREFIX) {
            return Err(Error::Config("--secret-key takes the name of a file, and not the key itself".to_owned()));
        }
        let invalid = |why: &str| Error::Config(format!("--secret-key {}: {why}", path.display()));
        let no_key = "the file has no intact secret key from `accordd backup keygen`";
        if path.metadata().is_ok_and(|metadata| metadata.len() > FILE_BYTES_MAX) {
            return Err(invalid(no_key));
        }
        Self::of_secret(&files::read_text(path).map_err(|error| invalid(&error.to_string()))?)
            .ok_or_else(|| invalid(no_key))
    }
}

impl Cipher for Keys {
    fn public_key(&self) -> String {
        key_text(PUBLIC_PREFIX, &self.public.to_bytes())
    }

    fn has_secret(&self) -> bool {
        self.secret.is_some()
    }

    fn encrypt(&self, label: &[u8], plain: &[u8]) -> Result<Vec<u8>, String> {
        let sealed = hpke::single_shot_seal::<ChaCha20Poly1305, HkdfSha256, X25519>(
            &OpModeS::Base,
            &self.public,
            INFO,
            plain,
            label,
        );
        let (encapsulated, ciphertext) = sealed.map_err(|error| format!("cannot encrypt: {error}"))?;
        Ok([&encapsulated.to_bytes()[..], &ciphertext].concat())
    }

    fn decrypt(&self, label: &[u8], encrypted: &[u8]) -> Option<Vec<u8>> {
        let (encapsulated, ciphertext) = encrypted.split_at_checked(KEY_BYTES)?;
        let encapsulated = Deserializable::from_bytes(encapsulated).ok()?;
        let secret = self.secret.as_ref()?;
        hpke::single_shot_open::<ChaCha20Poly1305, HkdfSha256, X25519>(
            &OpModeR::Base,
            secret,
            &encapsulated,
            INFO,
            ciphertext,
            label,
        )
        .ok()
    }
}

/// Stores a new secret key durably, and only then prints its public key.
pub(crate) fn generate(path: &Path) -> Result<(), Error> {
    let (secret, public) = X25519::gen_keypair();
    let public = key_text(PUBLIC_PREFIX, &public.to_bytes());
    let text = format!("# Decrypts the backups for {public}\n{}\n", key_text(SECRET_PREFIX, &secret.to_bytes()));
    let store = || {
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        File::open(std::path::absolute(path)?.with_file_name(""))?.sync_all()
    };
    store().map_err(|error| match error.kind() {
        std::io::ErrorKind::AlreadyExists => {
            Error::Failed(format!("{} exists; a key is never overwritten, because backups may need it", path.display()))
        }
        _ => Error::Failed(format!("{}: {error}", path.display())),
    })?;
    eprintln!(
        "keep {} away from the cluster, and keep a copy: without it, the backups cannot be restored",
        path.display()
    );
    operator::say(&format!("{public}\n"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(byte: u8) -> Keys {
        Keys::of_secret(&format!("# comment\r\n{}\r\n", key_text(SECRET_PREFIX, &[byte; KEY_BYTES]))).unwrap()
    }

    #[test]
    fn only_the_secret_key_decrypts_and_only_under_the_same_label() {
        let public = Keys::of_public(&keys(1).public_key()).unwrap();
        let encrypted = public.encrypt(b"label", b"rows").unwrap();
        assert_eq!(keys(1).decrypt(b"label", &encrypted), Some(b"rows".to_vec()));
        assert_eq!(keys(1).decrypt(b"other", &encrypted), None);
        assert_eq!(keys(2).decrypt(b"label", &encrypted), None);
        assert_eq!(public.decrypt(b"label", &encrypted), None);
    }

    #[test]
    fn the_keys_and_the_ciphertext_are_pinned() {
        assert_eq!(
            keys(1).public_key(),
            "accordd-public-a4e09292b651c278b9772c569f5fa9bb13d906b46ab68c9df9dc2b4409f8a20981f14186"
        );
        let encrypted =
            "2d1bf77ef1d288b6aaa088f5430c04242cce1b3cdf8a850b92b259cf6bc7916122dcd7753b59521f33918ab9b5e1b09ded19c7fc";
        assert_eq!(keys(1).decrypt(b"label", &hex::decode(encrypted).unwrap()), Some(b"rows".to_vec()));
    }

    #[test]
    fn a_mistyped_public_key_is_refused() {
        let text = keys(1).public_key();
        for at in 0..text.len() {
            let wrong = if &text[at..=at] == "0" { "1" } else { "0" };
            assert!(Keys::of_public(&[&text[..at], wrong, &text[at + 1..]].concat()).is_err(), "{at}");
            assert!(Keys::of_public(&text[..at]).is_err(), "{at}");
        }
    }
}
