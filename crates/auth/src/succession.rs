//! Decides which identity record replaces which.
//!
//! An original record has a small serial number. One that is issued to replace it has this serial number:
//!
//! ```text
//! lineage 32 (its top bit is set) | replacements of the key 16 | renewals since then 16
//! ```
//!
//! The lineage is a hash of the original key. A restored cluster can have the id and the administrator of its source, and
//! the lineage keeps its records from replacing those of the source. A later key outranks all renewals of an earlier one,
//! so renewing from outdated files cannot bring a stolen key back.

use std::collections::BTreeMap;

use sha2::{Digest, Sha256};

use crate::identity::{Claims, RECORD_LEN, point};
use crate::{AdminPublic, ClusterId, Error, Identity, IdentityRecord, NodeSecrets, Role};

/// The size limit of an encoded set of [`Successors`].
pub const SUCCESSORS_BYTES_MAX: usize = RECORDS_MAX * RECORD_LEN;
const RECORDS_MAX: usize = 1024;
const EXHAUSTED: &str = "the identity was reissued 65,535 times";

impl Claims {
    /// The same for an original record and for all that replace it.
    pub fn lineage(&self) -> u32 {
        if self.rank() > 0 {
            return (self.serial >> 32) as u32;
        }
        let hash = Sha256::digest(point(&self.verifying.into()));
        u32::from_be_bytes([hash[0] | 0x80, hash[1], hash[2], hash[3]])
    }

    fn rank(&self) -> u32 {
        if self.serial >> 63 == 1 { self.serial as u32 } else { 0 }
    }

    /// How often the key was replaced.
    pub fn key_number(&self) -> u16 {
        (self.rank() >> 16) as u16
    }

    pub fn succeeds(&self, other: &Self) -> bool {
        self.id == other.id && self.lineage() == other.lineage() && self.rank() > other.rank()
    }

    /// The next record of the same keys.
    pub fn renewed(&self, not_before: u64, not_after: u64) -> Result<Self, Error> {
        let renewals = (self.rank() as u16).checked_add(1).ok_or(Error::Layout(EXHAUSTED))?;
        Ok(Self { not_before, not_after, serial: self.serial_of(self.key_number(), renewals), ..self.clone() })
    }

    /// The next record, with other keys and the same period.
    pub fn with_keys(&self, secrets: &NodeSecrets) -> Result<Self, Error> {
        let key_number = self.key_number().checked_add(1).ok_or(Error::Layout(EXHAUSTED))?;
        Ok(secrets.claims(
            self.cluster,
            self.id,
            self.role,
            self.not_before,
            self.not_after,
            self.serial_of(key_number, 0),
        ))
    }

    fn serial_of(&self, key_number: u16, renewals: u16) -> u64 {
        (u64::from(self.lineage()) << 32) | (u64::from(key_number) << 16) | u64::from(renewals)
    }
}

/// The newest known replacement of each original record. It is encoded as its records, one after another.
#[derive(Debug, Clone)]
pub struct Successors {
    admin: AdminPublic,
    cluster: ClusterId,
    newest: BTreeMap<(u32, u32), (Identity, [u8; RECORD_LEN])>,
}

impl Successors {
    pub const fn new(admin: AdminPublic, cluster: ClusterId) -> Self {
        Self { admin, cluster, newest: BTreeMap::new() }
    }

    /// Adds those of the encoded records that are newer, and returns whether there was one.
    ///
    /// They may come from anywhere. The first invalid one ends the work, so a forger causes one verification at most.
    pub fn learn(&mut self, records: &[u8]) -> bool {
        let mut has_learned = false;
        for bytes in records.as_chunks::<RECORD_LEN>().0.iter().take(RECORDS_MAX) {
            // Even decoding is costly, because it decompresses the keys.
            let (id, serial) = IdentityRecord::claimed_id_and_serial(bytes);
            let place = (id, (serial >> 32) as u32);
            let is_wanted = match self.newest.get(&place) {
                Some((known, _)) => serial > known.claims().serial,
                None => serial >> 63 == 1 && self.newest.len() < RECORDS_MAX,
            };
            if !is_wanted {
                continue;
            }
            match IdentityRecord::decode(bytes).and_then(|record| self.verify(&record)) {
                Ok(identity) if identity.role() == Role::Node => self.newest.insert(place, (identity, *bytes)),
                _ => break,
            };
            has_learned = true;
        }
        has_learned
    }

    pub(crate) fn verify(&self, record: &IdentityRecord) -> Result<Identity, Error> {
        record.verify_signature(&self.admin, self.cluster)
    }

    /// `identity` itself, unless it has been replaced.
    pub fn newest(&self, identity: Identity) -> Identity {
        match self.newest.get(&(identity.id(), identity.claims().lineage())) {
            Some((newer, _)) if newer.claims().succeeds(identity.claims()) => newer.clone(),
            _ => identity,
        }
    }

    /// Whether the encoded `records` claim to have one with the key of `claims`, or with a later key. Nothing is verified.
    pub fn has_key(records: &[u8], claims: &Claims) -> bool {
        let mut claimed = records.as_chunks::<RECORD_LEN>().0.iter().map(IdentityRecord::claimed_id_and_serial);
        claimed.any(|(id, serial)| {
            id == claims.id && (serial >> 32) as u32 == claims.lineage() && (serial >> 16) as u16 >= claims.key_number()
        })
    }

    pub fn encode(&self) -> Vec<u8> {
        self.newest.values().flat_map(|(_, bytes)| *bytes).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::AdminSecret;
    use p256::SecretKey;

    const CLUSTER: ClusterId = ClusterId([7; 16]);

    fn secrets(seed: u8) -> NodeSecrets {
        let key = |byte| SecretKey::from_slice(&[byte; 32]).unwrap();
        NodeSecrets { signing: key(seed).into(), agreement: key(seed + 100) }
    }

    fn original(seed: u8) -> Claims {
        secrets(seed).claims(CLUSTER, 3, Role::Node, 10, 20, 3)
    }

    /// What replaces the first original once `signer` has issued `records`. The administrator is signer 9.
    fn newest_after(signer: u8, records: &[&Claims]) -> Claims {
        let admin = AdminSecret(secrets(9).signing);
        let mut successors = Successors::new(admin.public(), CLUSTER);
        for claims in records {
            successors.learn(&AdminSecret(secrets(signer).signing).issue(Claims::clone(claims)).unwrap().encode());
        }
        let mut stored = Successors::new(admin.public(), CLUSTER);
        stored.learn(&successors.encode());
        let first = admin.issue(original(1)).unwrap().verify(&admin.public(), CLUSTER, 10).unwrap();
        stored.newest(first).claims().clone()
    }

    #[test]
    fn the_serial_numbers_and_the_stored_records_are_pinned() {
        let successor = original(1).with_keys(&secrets(2)).unwrap().renewed(10, 30).unwrap();
        assert_eq!(successor.serial, 0xdbdb_99c6_0001_0001);
        let admin = AdminSecret(secrets(9).signing);
        let records = [successor.clone(), Claims { id: 4, ..successor }];
        let file = records.map(|claims| admin.issue(claims).unwrap().encode()).concat();
        let mut successors = Successors::new(admin.public(), CLUSTER);
        assert!(successors.learn(&file));
        assert_eq!(successors.encode(), file);
    }

    #[test]
    fn no_renewal_brings_a_replaced_key_back() {
        let renewed = original(1).renewed(10, 30).unwrap().renewed(10, 40).unwrap();
        let replaced = original(1).with_keys(&secrets(2)).unwrap();
        assert_eq!((renewed.serial as u32, replaced.serial as u32), (2, 0x1_0000));
        assert_eq!(newest_after(9, &[&renewed]), renewed);
        assert_eq!(newest_after(9, &[&renewed, &replaced]), replaced);
        assert_eq!(newest_after(9, &[&replaced, &renewed, &original(1)]), replaced);
    }

    #[test]
    fn records_of_another_administrator_or_of_a_restored_cluster_replace_nothing() {
        assert_eq!(newest_after(8, &[&original(1).renewed(10, 30).unwrap()]), original(1));
        assert_eq!(newest_after(9, &[&original(2), &original(2).with_keys(&secrets(3)).unwrap()]), original(1));
    }
}
