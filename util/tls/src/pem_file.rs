//! Reads PEM files in the forms in which editors and other tools save them.

use rustls::pki_types::{
    PrivateKeyDer,
    pem::{Error, PemObject},
};
use std::{io, path::Path};

fn invalid(message: &str) -> Error {
    Error::Io(io::Error::new(io::ErrorKind::InvalidData, message))
}

/// Returns the text of a PEM file, with each section marker at the start of its own line.
pub(crate) fn read(path: &Path) -> Result<String, Error> {
    normalize(&std::fs::read(path).map_err(Error::Io)?)
}

fn normalize(bytes: &[u8]) -> Result<String, Error> {
    let text = tepui_text_file::decode(bytes).or_else(|error| {
        // The text around the sections may be in any encoding.
        let text = String::from_utf8_lossy(bytes).replace('\u{feff}', "");
        if text.contains("-----BEGIN") {
            Ok(text)
        } else {
            Err(invalid(&format!(
                "line {} is not text: expected PEM; convert DER, PKCS #12 and Java key stores \
                 with openssl or keytool",
                error.line
            )))
        }
    })?;
    // Concatenating files that lack a final newline joins two markers.
    let text = text
        .replace('\u{feff}', "")
        .replace("----------BEGIN", "-----\n-----BEGIN");
    Ok(text.lines().flat_map(|it| [it.trim(), "\n"]).collect())
}

/// Returns the first private key in PEM text.
pub(crate) fn private_key(pem: &str) -> Result<PrivateKeyDer<'static>, Error> {
    PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(|error| match error {
        _ if pem.contains("ENCRYPTED") => invalid(
            "the private key is encrypted; remove the passphrase with `openssl pkey -in KEY -out NEW`",
        ),
        Error::NoItemsFound => invalid("no private key found: expected -----BEGIN PRIVATE KEY-----"),
        error => error,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::pki_types::CertificateDer;

    const SECTION: &str = "-----BEGIN CERTIFICATE-----\nAQID\n-----END CERTIFICATE-----";

    #[test]
    fn no_certificate_is_lost_to_the_form_of_the_file() {
        let two = format!("{SECTION}\n{SECTION}\n");
        for bytes in [
            format!("\u{feff}{SECTION}\r\n\u{feff}{SECTION}").into_bytes(),
            format!("{SECTION}{SECTION}").into_bytes(),
            two.replace('\n', " \n  ").into_bytes(),
            two.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            [b"Z\xfcrich\n", two.as_bytes()].concat(),
        ] {
            let pem = normalize(&bytes).unwrap();
            let found =
                CertificateDer::pem_slice_iter(pem.as_bytes()).map(|it| it.unwrap().to_vec());
            assert_eq!(found.collect::<Vec<_>>(), [[1, 2, 3]; 2], "{pem}");
        }
    }

    #[test]
    fn other_formats_are_refused_with_a_remedy() {
        let der = normalize(b"\x30\x82\x01\x0a").unwrap_err().to_string();
        assert!(der.contains("convert DER"), "{der}");
        let encrypted = private_key(&SECTION.replace("CERTIFICATE", "ENCRYPTED PRIVATE KEY"));
        assert!(encrypted.unwrap_err().to_string().contains("passphrase"));
    }
}
