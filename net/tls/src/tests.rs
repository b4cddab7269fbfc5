//! The other end is rustls, with its own records. Records that rustls would never make come from a second [`Records`].

use std::io::{Read, Write};
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::PrivateKeyDer;
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::ConnectionState;
use rustls::{
    ClientConfig, ClientConnection, ConnectionTrafficSecrets, RootCertStore, ServerConfig,
    SupportedCipherSuite,
};

use super::*;

fn suites() -> impl Iterator<Item = SupportedCipherSuite> {
    ring::ALL_CIPHER_SUITES.iter().copied().filter(|suite| !format!("{suite:?}").contains("RSA"))
}

fn content(len: usize) -> Vec<u8> {
    (0..len).map(|at| (at % 251) as u8).collect()
}

fn written(client: &mut ClientConnection) -> Vec<u8> {
    let mut records = Vec::new();
    while client.wants_write() {
        client.write_tls(&mut records).unwrap();
    }
    records
}

fn read(client: &mut ClientConnection, mut records: &[u8]) -> Result<Vec<u8>, Error> {
    let mut content = Vec::new();
    while !records.is_empty() {
        client.read_tls(&mut records).unwrap();
        let len = client.process_new_packets()?.plaintext_bytes_to_read();
        client.reader().take(len as u64).read_to_end(&mut content).unwrap();
    }
    Ok(content)
}

/// A server and its client after their handshake. The client's records have up to `record_bytes`.
fn connected(suite: SupportedCipherSuite, record_bytes: Option<usize>) -> (Records, ClientConnection) {
    let provider = Arc::new(CryptoProvider { cipher_suites: vec![suite], ..ring::default_provider() });
    let own = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let key = PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
    let server = ServerConfig::builder_with_provider(provider.clone());
    let server = server.with_protocol_versions(&[suite.version()]).unwrap().with_no_client_auth();
    let mut server = server.with_single_cert(vec![own.cert.der().clone()], key).unwrap();
    server.enable_secret_extraction = true;
    let mut roots = RootCertStore::empty();
    roots.add(own.cert.der().clone()).unwrap();
    let client = ClientConfig::builder_with_provider(provider).with_protocol_versions(&[suite.version()]);
    let mut client = client.unwrap().with_root_certificates(roots).with_no_client_auth();
    client.max_fragment_size = record_bytes;
    let mut client = ClientConnection::new(client.into(), "localhost".try_into().unwrap()).unwrap();
    client.set_buffer_limit(None);
    let (mut server, mut received) = (UnbufferedServerConnection::new(server.into()).unwrap(), Vec::new());
    loop {
        received.extend(written(&mut client));
        let status = server.process_tls_records(&mut received);
        let (used, mut out) = (status.discard, [0; 4096]);
        let is_idle = match status.state.unwrap() {
            ConnectionState::EncodeTlsData(mut data) => {
                let len = data.encode(&mut out).unwrap();
                read(&mut client, &out[..len]).unwrap();
                false
            }
            ConnectionState::TransmitTlsData(data) => {
                data.done();
                false
            }
            _ => true,
        };
        received.drain(..used);
        if is_idle && !server.is_handshaking() {
            let (keys, secrets) = server.dangerous_into_kernel_connection().unwrap();
            return (Records::new(keys, secrets).unwrap(), client);
        }
    }
}

/// Opens records that arrive in pieces of `step` bytes.
fn opened(server: &mut Records, records: &[u8], step: usize) -> Result<Vec<u8>, Error> {
    let (mut held, mut content) = (Vec::new(), Vec::new());
    for piece in records.chunks(step) {
        held.extend_from_slice(piece);
        let opened = server.open(&mut held)?;
        content.extend_from_slice(&held[..opened.content]);
        held.drain(..opened.used);
    }
    assert!(held.is_empty());
    Ok(content)
}

fn sealed(server: &mut Records, head: &[u8], body: &[u8]) -> Result<Vec<u8>, Error> {
    let mut out = vec![0; sealed_bytes_max(head.len() + body.len())];
    server.seal_copy(head, body, &mut out).map(|batch| out[batch].to_vec())
}

fn end(server: &mut Records) -> Vec<u8> {
    let mut out = [0; sealed_bytes_max(0)];
    let alert = server.seal_end(&mut out);
    out[alert].to_vec()
}

const SIZES: [usize; 8] = [0, 1, 16_383, 16_384, 16_385, 32_768, 70_001, BATCH_BYTES_MAX];

#[test]
fn rustls_reads_every_way_of_sealing() {
    for suite in suites() {
        let (mut server, mut client) = connected(suite, None);
        for len in SIZES {
            let all = content(len + 1);
            for head in [0, len.min(300), len / 2, len] {
                let records = sealed(&mut server, &all[..head], &all[head..len]).unwrap();
                assert!(read(&mut client, &records).unwrap() == all[..len], "{suite:?}: {head} of {len}");
            }
            for behind in [0, 1] {
                let mut bytes = all[..len + behind].to_vec();
                let mut frames = vec![0; sealed_bytes_max(2 * CONTENT_BYTES_MAX)];
                let mut batch = server.seal_in_place(&mut bytes, len, &mut frames).unwrap();
                let records: Vec<u8> = batch.pieces().iter().flat_map(|piece| piece.to_vec()).collect();
                assert!(read(&mut client, &records).unwrap() == all[..len], "{suite:?}: {len} and {behind}");
                assert_eq!(bytes[len..], all[len..len + behind]);
            }
            // A file may be shorter than expected.
            let mut out = vec![0; sealed_bytes_max(BATCH_BYTES_MAX)];
            let fill = |contents: &mut [std::io::IoSliceMut<'_>]| {
                Ok::<_, Error>((&all[..len]).read_vectored(contents).unwrap())
            };
            let (filled, batch) = server.seal_filled(BATCH_BYTES_MAX, &mut out, fill).unwrap();
            assert!(
                filled == len && read(&mut client, &out[batch]).unwrap() == all[..len],
                "{suite:?}: {len}"
            );
        }
        read(&mut client, &end(&mut server)).unwrap();
        assert!(client.process_new_packets().unwrap().peer_has_closed());
        assert!(end(&mut server).is_empty() && sealed(&mut server, b"late", b"").is_err());
    }
}

#[test]
fn records_of_every_size_are_opened_in_any_pieces() {
    for suite in suites() {
        for (record_bytes, len) in [(Some(32), 500), (Some(1400), 5000), (None, 70_001)] {
            let (mut server, mut client) = connected(suite, record_bytes);
            for step in [1, 4, 1000, usize::MAX] {
                client.writer().write_all(&content(len)).unwrap();
                let records = written(&mut client);
                assert!(server.bytes_within(len) <= records.len());
                assert!(record_bytes.is_some() || server.bytes_within(len) == records.len());
                assert!(opened(&mut server, &records, step).unwrap() == content(len), "{suite:?}: {step}");
            }
            client.send_close_notify();
            let records = [written(&mut client), b"ignored".to_vec()].concat();
            assert!(opened(&mut server, &records, 3).unwrap().is_empty() && server.has_ended());
        }
    }
}

#[test]
fn each_changed_byte_and_each_repeated_record_fails() {
    for suite in suites() {
        // The longest record has 30 bytes. Bytes 3 and 4 are its length, whose change only moves the end.
        for at in (0..3).chain(5..22).map(Some).chain([None]) {
            let (mut server, mut client) = connected(suite, None);
            client.writer().write_all(b"x").unwrap();
            let mut records = written(&mut client);
            match at {
                Some(at) => records[at] ^= 1,
                None => records.extend_from_within(..),
            }
            let error = server.open(&mut records).unwrap_err();
            assert_eq!(
                (server.open(&mut []), sealed(&mut server, b"x", b"")),
                (Err(error.clone()), Err(error))
            );
            let told = read(&mut client, &end(&mut server));
            assert!(matches!(told, Err(Error::AlertReceived(_))), "{suite:?}, {at:?}: {told:?}");
        }
    }
}

#[test]
fn no_key_encrypts_too_many_records() {
    for suite in suites() {
        let (mut server, mut client) = connected(suite, None);
        server.records_max = 64;
        let (mut answered, mut warned) = (0, 0);
        while answered < 200
            && let Ok(records) = sealed(&mut server, b"x", b"")
        {
            assert!(read(&mut client, &records).unwrap() == b"x" && server.sending.sequence < 64);
            (answered, warned) = (answered + 1, warned + u32::from(server.is_worn_out()));
        }
        assert_eq!((answered, warned), if suite.tls13().is_some() { (200, 0) } else { (55, 9) }, "{suite:?}");
    }
}

#[test]
fn the_other_end_may_ask_for_a_key_after_each_record_that_it_reads() {
    let (mut server, mut client) = connected(ring::cipher_suite::TLS13_AES_128_GCM_SHA256, None);
    let mut asked = Vec::new();
    for _ in 0..200 {
        assert_eq!(read(&mut client, &sealed(&mut server, b"x", b"").unwrap()).unwrap(), b"x");
        client.refresh_traffic_keys().unwrap();
        asked.extend(written(&mut client));
    }
    client.writer().write_all(b"next").unwrap();
    asked.extend(written(&mut client));
    assert_eq!(opened(&mut server, &asked, 1000).unwrap(), b"next");
}

struct Counted(ProtocolVersion, u8);

fn numbered_key(number: u8) -> (u64, ConnectionTrafficSecrets) {
    (0, ConnectionTrafficSecrets::Aes256Gcm { key: [number; 32].into(), iv: [number; 12].into() })
}

impl Secrets for Counted {
    fn version(&self) -> ProtocolVersion {
        self.0
    }

    fn next_sending(&mut self) -> Result<(u64, ConnectionTrafficSecrets), Error> {
        Ok(numbered_key(100))
    }

    fn next_receiving(&mut self) -> Result<(u64, ConnectionTrafficSecrets), Error> {
        self.1 += 1;
        Ok(numbered_key(self.1))
    }
}

/// A record of any type and content, with the number of its key.
type Made<'c> = (u8, u8, &'c [u8]);

/// The content of these records, or the alert that refuses them. A record of TLS 1.3 with the type 0 hides its own type.
fn answer(version: ProtocolVersion, made: &[Made<'_>]) -> Result<Vec<u8>, Option<AlertDescription>> {
    answer_of(|records| records, version, made)
}

fn answer_of(
    adjust: fn(Records) -> Records,
    version: ProtocolVersion,
    made: &[Made<'_>],
) -> Result<Vec<u8>, Option<AlertDescription>> {
    let is_tls13 = version == ProtocolVersion::TLSv1_3;
    let mut keys = [0, 1].map(|number| Key::new(is_tls13, numbered_key(number)).unwrap());
    let mut records = Vec::new();
    for (number, kind, content) in made {
        let key = &mut keys[usize::from(*number)];
        let mut record = [&vec![0; key.before()][..], content, &vec![0; key.behind()]].concat();
        key.seal(*kind, &mut record).unwrap();
        records.extend(record);
    }
    let keys = ExtractedSecrets { tx: numbered_key(99), rx: numbered_key(0) };
    let mut server = adjust(Records::new(keys, Counted(version, 0)).unwrap());
    opened(&mut server, &records, 7).map_err(|_| server.alert)
}

#[test]
fn a_client_takes_tickets_however_they_are_cut() {
    let of_client = |made: &[Made<'_>]| answer_of(Records::taking_tickets, ProtocolVersion::TLSv1_3, made);
    let messages = [4, 0, 0, 2, 24, 4, 4, 0, 0, 1, 7, 24, 0, 0, 1, 0];
    for cut in 1..messages.len() {
        let made = [(0, HANDSHAKE, &messages[..cut]), (0, HANDSHAKE, &messages[cut..]), (1, DATA, b"next")];
        assert_eq!(of_client(&made), Ok(b"next".to_vec()), "{cut}");
        assert!(answer(ProtocolVersion::TLSv1_3, &made).is_err(), "{cut}");
    }
    assert!(of_client(&[(0, HANDSHAKE, &[4, 1, 0, 0])]).is_err());
}

#[test]
fn unusual_records_are_taken_or_refused_with_their_alert() {
    use AlertDescription::{BadRecordMac, DecodeError, RecordOverflow, UnexpectedMessage};
    let check = |made: &[Made<'_>], expected: Result<&[u8], Option<AlertDescription>>| {
        assert_eq!(
            answer(ProtocolVersion::TLSv1_3, made).as_deref().map_err(|alert| *alert),
            expected,
            "{made:.9?}"
        );
    };
    check(&[(0, 0, b"a\0\x17\0\0\0"), (0, DATA, b""), (0, DATA, b"b")], Ok(b"a\0b"));
    check(&[(0, 0, b"\0\0")], Err(Some(UnexpectedMessage)));
    check(&[(0, 20, b"\x01")], Err(Some(UnexpectedMessage)));
    check(&[(0, DATA, &[7; CONTENT_BYTES_MAX + 1])], Err(Some(RecordOverflow)));
    check(&[(0, DATA, &[7; CONTENT_BYTES_MAX + 300])], Err(Some(RecordOverflow)));
    check(&[(0, DATA, &b""[..]); limits::IDLE_RECORDS_MAX as usize], Ok(b""));
    check(&[(0, DATA, &b""[..]); limits::IDLE_RECORDS_MAX as usize + 1], Err(Some(UnexpectedMessage)));
    check(
        &[(0, HANDSHAKE, &[24, 0]), (0, HANDSHAKE, &[0, 1]), (0, HANDSHAKE, &[1]), (1, DATA, b"a")],
        Ok(b"a"),
    );
    check(&[(0, HANDSHAKE, &KEY_UPDATE), (0, DATA, b"a")], Err(Some(BadRecordMac)));
    check(&[(0, HANDSHAKE, &[24, 0]), (0, DATA, b"a")], Err(Some(UnexpectedMessage)));
    for message in [&[][..], &[24, 0, 0, 1, 2], &[24, 0, 0, 1, 0, 24], &[4, 0, 0, 0]] {
        check(&[(0, HANDSHAKE, message)], Err(Some(UnexpectedMessage)));
    }
    check(&[(0, ALERT, &[1, 90]), (0, DATA, b"a"), (0, ALERT, &[1, 0]), (0, DATA, b"b")], Ok(b"a"));
    check(&[(0, ALERT, &[1, 100])], Err(None));
    check(&[(0, ALERT, &[1])], Err(Some(DecodeError)));

    let older = |made: &[Made<'_>]| answer(ProtocolVersion::TLSv1_2, made);
    assert_eq!(older(&[(0, ALERT, &[1, 100]), (0, DATA, b"a\0")]), Ok(b"a\0".to_vec()));
    assert_eq!(older(&[(0, ALERT, &[2, 40])]), Err(None));
    assert_eq!(older(&[(0, HANDSHAKE, &KEY_UPDATE)]), Err(Some(UnexpectedMessage)));
}
