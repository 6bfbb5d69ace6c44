//! The admin-signed record that binds public keys to a node or client id.
//!
//! Layout, big-endian, 183 bytes:
//!
//! | bytes | field |
//! |---|---|
//! | 8 | `"AHC1.id"` and layout number 1 |
//! | 16 | cluster id |
//! | 4 | id of the node or client |
//! | 1 | role: 1 node, 2 client |
//! | 33 | ECDSA P-256 public key, compressed SEC1 |
//! | 33 | ECDH P-256 public key, compressed SEC1, never the same key |
//! | 8, 8 | valid from, valid to (inclusive), Unix seconds |
//! | 8 | serial number; see `succession.rs` |
//! | 64 | ECDSA signature of the admin key over the 119 bytes before it, low s |
//!
//! The record is canonical: bytes that decode encode to themselves.

use p256::ecdsa::{SigningKey, VerifyingKey};
use p256::elliptic_curve::Generate;
use p256::{PublicKey, SecretKey};

use crate::rand_core::CryptoRng;
use crate::sign::{SIGNATURE_LEN, SignatureBytes, sign, verify};
use crate::{ClusterId, Error};

const PREFIX: &[u8; 8] = b"AHC1.id\x01";
pub(crate) const POINT_LEN: usize = 33;
const BODY_LEN: usize = 8 + 16 + 4 + 1 + 2 * POINT_LEN + 3 * 8;

/// Length of an encoded record in bytes.
pub const RECORD_LEN: usize = BODY_LEN + SIGNATURE_LEN;

/// The role of an identity's holder.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Role {
    Node = 1,
    Client = 2,
}

impl Role {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Client => "client",
        }
    }

    const fn from_byte(byte: u8) -> Result<Self, Error> {
        match byte {
            1 => Ok(Self::Node),
            2 => Ok(Self::Client),
            unknown => Err(Error::UnknownRole(unknown)),
        }
    }
}

/// The signed contents of an identity record. `not_before` and `not_after` are inclusive Unix seconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claims {
    pub cluster: ClusterId,
    pub id: u32,
    pub role: Role,
    pub verifying: VerifyingKey,
    pub agreement: PublicKey,
    pub not_before: u64,
    pub not_after: u64,
    pub serial: u64,
}

impl Claims {
    fn encode(&self) -> [u8; BODY_LEN] {
        let mut out = [0; BODY_LEN];
        let mut rest = &mut out[..];
        put(&mut rest, PREFIX);
        put(&mut rest, &self.cluster.0);
        put(&mut rest, &self.id.to_be_bytes());
        put(&mut rest, &[self.role as u8]);
        put(&mut rest, &point(&self.verifying.into()));
        put(&mut rest, &point(&self.agreement));
        put(&mut rest, &self.not_before.to_be_bytes());
        put(&mut rest, &self.not_after.to_be_bytes());
        put(&mut rest, &self.serial.to_be_bytes());
        out
    }

    fn decode(body: &[u8; BODY_LEN]) -> Result<Self, Error> {
        let mut rest = &body[..];
        if &take::<8>(&mut rest) != PREFIX {
            return Err(Error::Layout("missing the AHC1.id version 1 prefix; check that this is an identity file"));
        }
        let claims = Self {
            cluster: ClusterId(take(&mut rest)),
            id: u32::from_be_bytes(take(&mut rest)),
            role: Role::from_byte(take::<1>(&mut rest)[0])?,
            verifying: parse_point(&take(&mut rest), "the ECDSA key is not a compressed point of P-256")?.into(),
            agreement: parse_point(&take(&mut rest), "the ECDH key is not a compressed point of P-256")?,
            not_before: u64::from_be_bytes(take(&mut rest)),
            not_after: u64::from_be_bytes(take(&mut rest)),
            serial: u64::from_be_bytes(take(&mut rest)),
        };
        claims.check()?;
        Ok(claims)
    }

    fn check(&self) -> Result<(), Error> {
        if self.not_before > self.not_after {
            return Err(Error::Layout("not_before is later than not_after"));
        }
        if PublicKey::from(self.verifying) == self.agreement {
            return Err(Error::Layout("the ECDSA key and the ECDH key are the same; they must be separate"));
        }
        Ok(())
    }
}

/// A well-formed identity record whose signature has not been verified yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdentityRecord {
    claims: Claims,
    signature: SignatureBytes,
}

impl IdentityRecord {
    pub fn encode(&self) -> [u8; RECORD_LEN] {
        let mut out = [0; RECORD_LEN];
        out[..BODY_LEN].copy_from_slice(&self.claims.encode());
        out[BODY_LEN..].copy_from_slice(&self.signature);
        out
    }

    /// Fails on a length other than [`RECORD_LEN`], a wrong prefix, an unknown role, an invalid key or an empty
    /// validity period.
    pub fn decode(bytes: &[u8]) -> Result<Self, Error> {
        let record: &[u8; RECORD_LEN] = bytes.try_into().map_err(|_| Error::Length {
            what: "identity record",
            expected: RECORD_LEN,
            found: bytes.len(),
        })?;
        let mut rest = &record[..];
        let claims = Claims::decode(&take(&mut rest))?;
        Ok(Self { claims, signature: take(&mut rest) })
    }

    /// The unverified claims, for use in messages only.
    pub const fn claims(&self) -> &Claims {
        &self.claims
    }

    /// Verifies the admin signature, the cluster id and validity at `now`, in Unix seconds.
    pub fn verify(&self, admin: &AdminPublic, cluster: ClusterId, now: u64) -> Result<Identity, Error> {
        let identity = self.verify_signature(admin, cluster)?;
        identity.check_period(now)?;
        Ok(identity)
    }

    /// Reads these two fields without decoding or verifying the record.
    pub(crate) fn claimed_id_and_serial(record: &[u8; RECORD_LEN]) -> (u32, u64) {
        (
            u32::from_be_bytes(take(&mut &record[PREFIX.len() + 16..])),
            u64::from_be_bytes(take(&mut &record[BODY_LEN - 8..])),
        )
    }

    /// Like [`Self::verify`], for a record that may have expired and been renewed. See [`Identity::check_period`].
    pub fn verify_signature(&self, admin: &AdminPublic, cluster: ClusterId) -> Result<Identity, Error> {
        let Claims { id, role, .. } = self.claims;
        let role = role.name();
        verify(&admin.0, &self.claims.encode(), &self.signature).map_err(|_| Error::AdminSignature { role, id })?;
        if self.claims.cluster != cluster {
            let (found, expected) = (self.claims.cluster.to_string(), cluster.to_string());
            return Err(Error::WrongCluster { role, id, found, expected });
        }
        Ok(Identity(self.claims.clone()))
    }
}

/// A record whose signature and cluster were checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity(Claims);

impl Identity {
    pub const fn id(&self) -> u32 {
        self.0.id
    }

    pub const fn role(&self) -> Role {
        self.0.role
    }

    pub const fn claims(&self) -> &Claims {
        &self.0
    }

    /// Fails unless the identity is valid at `now`, in Unix seconds.
    pub fn check_period(&self, now: u64) -> Result<(), Error> {
        let Claims { id, role, not_before, not_after, .. } = self.0;
        if now < not_before || now > not_after {
            return Err(Error::NotValidNow { role: role.name(), id, not_before, not_after, now });
        }
        Ok(())
    }

    /// Checks a signature of this identity over `message` (which begins with its own domain prefix).
    pub fn verify(&self, message: &[u8], signature: &SignatureBytes) -> Result<(), Error> {
        verify(&self.0.verifying, message, signature)
    }
}

/// The secret key of the cluster's administrator; needed to issue records, never by a running node.
#[derive(Clone)]
pub struct AdminSecret(pub(crate) SigningKey);

impl AdminSecret {
    pub fn generate(rng: &mut impl CryptoRng) -> Self {
        Self(SecretKey::generate_from_rng(rng).into())
    }

    pub fn public(&self) -> AdminPublic {
        AdminPublic(*self.0.verifying_key())
    }

    /// The keys with which the administrator acts as a client of `cluster`. They are derived, so they need no file.
    pub fn client_secrets(&self, cluster: ClusterId) -> crate::NodeSecrets {
        let prk = crate::hkdf::Prk::extract(&cluster.0, &self.0.to_bytes());
        let derive = |purpose: u8| {
            // Hardly any 32 bytes are outside the range of a scalar.
            let mut candidates = (0..=u8::MAX).filter_map(|attempt| {
                let mut bytes = [0; 32];
                prk.expand(&[&b"AHC1.kdf.custodian"[..], &[purpose, attempt]].concat(), &mut bytes).ok()?;
                SecretKey::from_slice(&bytes).ok()
            });
            candidates.next().expect("one of 256 candidates is a scalar")
        };
        crate::NodeSecrets { signing: derive(0).into(), agreement: derive(1) }
    }

    /// Signs the claims. Fails if the validity period is empty or both keys are the same.
    pub fn issue(&self, claims: Claims) -> Result<IdentityRecord, Error> {
        claims.check()?;
        let signature = sign(&self.0, &claims.encode());
        Ok(IdentityRecord { claims, signature })
    }
}

impl std::fmt::Debug for AdminSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("AdminSecret([redacted])")
    }
}

/// The public key every node checks identity records against.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AdminPublic(pub(crate) VerifyingKey);

pub(crate) fn point(key: &PublicKey) -> [u8; POINT_LEN] {
    let encoded = VerifyingKey::from(key).to_sec1_point(true);
    let mut out = [0; POINT_LEN];
    out.copy_from_slice(encoded.as_bytes());
    out
}

/// Accepts only compressed points, so that a record has exactly one encoding.
pub(crate) fn parse_point(bytes: &[u8; POINT_LEN], problem: &'static str) -> Result<PublicKey, Error> {
    let parsed = PublicKey::from_sec1_bytes(bytes).ok().filter(|_| matches!(bytes[0], 2 | 3));
    parsed.ok_or(Error::Layout(problem))
}

fn put(rest: &mut &mut [u8], bytes: &[u8]) {
    let (head, tail) = std::mem::take(rest).split_at_mut(bytes.len());
    head.copy_from_slice(bytes);
    *rest = tail;
}

/// Consumes the next `N` bytes. The caller has checked the total length.
fn take<const N: usize>(rest: &mut &[u8]) -> [u8; N] {
    let (head, tail) = rest.split_first_chunk().expect("the record length was checked");
    *rest = tail;
    *head
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::keygen::to_hex;
    use crate::keys::NodeSecrets;
    use crate::test_rng::TestRng;

    const CLUSTER: ClusterId = ClusterId([7; 16]);

    fn issued() -> (AdminSecret, IdentityRecord) {
        let mut rng = TestRng::new(1);
        let admin = AdminSecret::generate(&mut rng);
        let secrets = NodeSecrets::generate(&mut rng);
        let record = admin.issue(secrets.claims(CLUSTER, 3, Role::Node, 100, 200, 42)).unwrap();
        (admin, record)
    }

    #[test]
    fn record_layout_is_pinned() {
        let (_, record) = issued();
        let bytes = record.encode();
        assert_eq!(bytes.len(), 183);
        assert_eq!(&bytes[..8], b"AHC1.id\x01");
        assert_eq!(bytes[8..24], [7; 16]);
        assert_eq!(to_hex(&bytes[24..29]), "0000000301");
        assert!(matches!(bytes[29], 2 | 3) && matches!(bytes[62], 2 | 3), "compressed points");
        assert_eq!(to_hex(&bytes[95..119]), "000000000000006400000000000000c8000000000000002a");
        assert_eq!(IdentityRecord::decode(&bytes).unwrap(), record);
    }

    #[test]
    fn record_verifies_within_its_validity_only() {
        let (admin, record) = issued();
        for (now, valid) in [(99, false), (100, true), (200, true), (201, false)] {
            assert_eq!(record.verify(&admin.public(), CLUSTER, now).is_ok(), valid, "at {now}");
        }
    }

    #[test]
    fn record_of_another_admin_is_refused() {
        let (_, record) = issued();
        let other_admin = AdminSecret::generate(&mut TestRng::new(2)).public();
        assert_eq!(record.verify(&other_admin, CLUSTER, 150), Err(Error::AdminSignature { role: "node", id: 3 }));
    }

    #[test]
    fn record_of_another_cluster_is_refused() {
        let (admin, record) = issued();
        let error = record.verify(&admin.public(), ClusterId([8; 16]), 150).unwrap_err();
        assert!(matches!(error, Error::WrongCluster { id: 3, .. }), "{error}");
    }

    #[test]
    fn other_lengths_are_refused() {
        let bytes = issued().1.encode();
        for len in [0, 8, BODY_LEN, RECORD_LEN - 1] {
            assert!(matches!(IdentityRecord::decode(&bytes[..len]), Err(Error::Length { .. })));
        }
        let longer = [&bytes[..], &[0]].concat();
        assert!(matches!(IdentityRecord::decode(&longer), Err(Error::Length { .. })));
    }

    #[test]
    fn one_key_for_both_purposes_is_refused() {
        let (admin, record) = issued();
        let mut claims = record.claims().clone();
        claims.agreement = claims.verifying.into();
        assert!(matches!(admin.issue(claims), Err(Error::Layout(_))));
    }

    /// The p256 crate also accepts compact points (SEC1 tag 5), which would give a record a second encoding.
    #[test]
    fn a_record_has_one_encoding_only() {
        let record = issued().1;
        let point = point(&record.claims().agreement);
        let at =
            record.encode().windows(POINT_LEN).position(|window| window == point).expect("the record contains the key");
        for at in [at - POINT_LEN, at] {
            let mut bytes = record.encode();
            bytes[at] = 5;
            assert!(matches!(IdentityRecord::decode(&bytes), Err(Error::Layout(_))));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn any_flipped_bit_is_refused(bit in 0..RECORD_LEN * 8) {
            let (admin, record) = issued();
            let mut bytes = record.encode();
            bytes[bit / 8] ^= 1 << (bit % 8);
            let accepted = IdentityRecord::decode(&bytes).and_then(|r| r.verify(&admin.public(), CLUSTER, 150));
            prop_assert!(accepted.is_err());
        }

        #[test]
        fn decoded_records_round_trip(at in 0..RECORD_LEN, byte: u8) {
            let mut bytes = issued().1.encode();
            bytes[at] = byte;
            if let Ok(record) = IdentityRecord::decode(&bytes) {
                prop_assert_eq!(record.encode(), bytes);
            }
        }
    }
}
