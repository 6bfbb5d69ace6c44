//! The signature schemes that exist only to repeat the paper's comparison.
//!
//! All parties share the RSA key in the PKCS #8 DER file that `ACCORDD_BENCH_RSA_KEY` names.

use super::Scheme;
use ring::rand::SystemRandom;
use ring::signature::{RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_SHA256, RsaKeyPair, UnparsedPublicKey};
use std::sync::LazyLock;

static RSA: LazyLock<Option<RsaKeyPair>> =
    LazyLock::new(|| RsaKeyPair::from_pkcs8(&std::fs::read(std::env::var_os("ACCORDD_BENCH_RSA_KEY")?).ok()?).ok());

pub(super) fn sign(scheme: Scheme, message: &[u8]) -> Vec<u8> {
    let Some(key) = RSA.as_ref().filter(|_| scheme == Scheme::Rsa) else { return vec![0] };
    let mut signature = vec![0; key.public().modulus_len()];
    key.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), message, &mut signature).map_or(Vec::new(), |()| signature)
}

pub(super) fn verify(scheme: Scheme, message: &[u8], signature: &[u8]) -> bool {
    let public = RSA.as_ref().map(|key| UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, key.public().as_ref()));
    scheme == Scheme::Unsigned || public.is_some_and(|key| key.verify(message, signature).is_ok())
}
