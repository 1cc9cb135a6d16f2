//! Validates an ID token (OpenID Connect Core 1.0, section 3.1.3.7).

use anyhow::{Context, ensure};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::{Value, json};

use super::cookie::decode;

const CLOCK_SKEW_SECONDS: f64 = 60.0;

/// The values that a token must match.
pub(super) struct Expected<'a> {
    pub(super) issuer: &'a str,
    pub(super) client: &'a str,
    pub(super) nonce: &'a str,
    /// The current time in Unix seconds.
    pub(super) now: u64,
}

/// Returns the claims of a token that a key in the JWK set `keys` has signed.
pub(super) fn verify(token: &str, keys: &Value, expected: &Expected<'_>) -> anyhow::Result<Value> {
    let claims = signed_claims(token, keys).context("no valid RS256, PS256 or ES256 signature")?;
    let now = expected.now as f64;
    let is_audience = claims["aud"] == expected.client
        || claims["aud"].as_array().is_some_and(|all| {
            all.contains(&json!(expected.client)) && (all.len() == 1 || !claims["azp"].is_null())
        });
    for (claim, is_valid) in [
        ("iss", claims["iss"] == expected.issuer),
        ("aud", is_audience),
        ("azp", claims["azp"].is_null() || claims["azp"] == expected.client),
        ("nonce", claims["nonce"] == expected.nonce),
        ("exp", claims["exp"].as_f64().is_some_and(|end| now < end + CLOCK_SKEW_SECONDS)),
        ("nbf", claims["nbf"].as_f64().is_none_or(|start| start <= now + CLOCK_SKEW_SECONDS)),
        ("sub", claims["sub"].as_str().is_some_and(|subject| !subject.is_empty())),
    ] {
        ensure!(is_valid, "invalid claim `{claim}`");
    }
    Ok(claims)
}

fn signed_claims(token: &str, keys: &Value) -> Option<Value> {
    let (message, signature) = token.rsplit_once('.')?;
    let (header, claims) = message.split_once('.')?;
    let header: Value = decode(header).filter(|header: &Value| header["crit"].is_null())?;
    let signature = BASE64.decode(signature).ok()?;
    let is_named = |key: &&Value| header["kid"].is_null() || key["kid"] == header["kid"];
    let mut keys = keys["keys"].as_array()?.iter().filter(is_named).filter(|k| k["use"] != "enc");
    keys.find_map(|key| check(header["alg"].as_str()?, key, message.as_bytes(), &signature))?;
    decode(claims)
}

fn check(algorithm: &str, key: &Value, message: &[u8], signed: &[u8]) -> Option<()> {
    let part = |name: &str| BASE64.decode(key[name].as_str()?.trim_end_matches('=')).ok();
    let padding = match algorithm {
        "RS256" => &signature::RSA_PKCS1_2048_8192_SHA256,
        "PS256" => &signature::RSA_PSS_2048_8192_SHA256,
        "ES256" => {
            let point = [vec![4], part("x")?, part("y")?].concat();
            let key = UnparsedPublicKey::new(&signature::ECDSA_P256_SHA256_FIXED, point);
            return key.verify(message, signed).ok();
        }
        _ => return None,
    };
    // Some providers publish the modulus with a sign byte, which `ring` rejects.
    let n: Vec<u8> = part("n")?.into_iter().skip_while(|byte| *byte == 0).collect();
    RsaPublicKeyComponents { n, e: part("e")? }.verify(padding, message, signed).ok()
}

#[cfg(test)]
mod tests {
    use platbook_server::access::crypto::sign;
    use ring::rand::SystemRandom;
    use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair};

    use super::*;

    #[test]
    fn the_signature_and_every_claim_are_checked() {
        let generate = || EcdsaKeyPair::generate_pkcs8(&ES256, &SystemRandom::new()).unwrap();
        let key = generate();
        // A PKCS #8 document for P-256 ends with the coordinates of the public key.
        let point: Vec<String> = key.as_ref().rchunks(32).map(|part| BASE64.encode(part)).collect();
        let keys = json!({"keys": [{"kid": "1", "x": point[1], "y": point[0]}]});
        let expected = Expected { issuer: "i", client: "c", nonce: "n", now: 1_000 };
        let accepts = |token: String| verify(&token, &keys, &expected).is_ok();
        let valid = json!({"iss": "i", "aud": ["c"], "nonce": "n", "exp": 2_000, "sub": "s"});
        assert!(accepts(sign(key.as_ref(), "1", &valid).unwrap()));
        assert!(!accepts(sign(generate().as_ref(), "1", &valid).unwrap()));
        let unsigned =
            [r#"{"alg":"none"}"#, &valid.to_string(), ""].map(|part| BASE64.encode(part));
        assert!(!accepts(unsigned.join(".")));
        let wrong = json!({
            "iss": "x", "aud": ["c", "x"], "azp": "x", "nonce": null, "exp": 900, "nbf": 1_100,
            "sub": "",
        });
        for (name, value) in wrong.as_object().unwrap() {
            let mut claims = valid.clone();
            claims[name] = value.clone();
            assert!(!accepts(sign(key.as_ref(), "1", &claims).unwrap()), "{name}");
        }
    }
}
