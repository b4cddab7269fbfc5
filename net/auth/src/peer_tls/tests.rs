use rustls::{CertificateError, ClientConnection, Connection, Error, ServerConnection};

use super::*;

fn shared(secret: &str) -> PeerKey {
    PeerKey::new(&Secret::new(secret.repeat(16))).unwrap()
}

fn key(of: &str) -> NodeKey {
    NodeKey::new(&Secret::new(of.repeat(32))).unwrap()
}

/// A process whose map has the key of `a` for the ID `first`.
fn process(own: &NodeKey, secret: &str, id: &str) -> PeerTls {
    let mapped = |id: &str| (id == "first").then(|| key("a").public());
    PeerTls::new(IntraTls::Required, own, &shared(secret), [id], mapped)
}

/// Makes a handshake in memory. Returns the certificates that the client and the server got.
fn shake_hands(client: &PeerTls, server: &PeerTls) -> Result<[NodeCertificate; 2], Error> {
    let (settings, name) = client.client().unwrap();
    let mut ends: [Connection; 2] =
        [ClientConnection::new(settings, name)?.into(), ServerConnection::new(server.server())?.into()];
    for from in [0, 1, 0] {
        let mut bytes = Vec::new();
        while ends[from].wants_write() {
            ends[from].write_tls(&mut bytes).unwrap();
        }
        ends[1 - from].read_tls(&mut &bytes[..]).unwrap();
        ends[1 - from].process_new_packets()?;
    }
    assert!(ends.iter().all(|end| !end.is_handshaking() && !end.wants_write()));
    Ok([client.certificate(&ends[0]).unwrap(), server.certificate(&ends[1]).unwrap()])
}

#[test]
fn each_end_learns_the_ids_of_the_other() {
    let (first, second) = (process(&key("a"), "s", "first"), process(&key("b"), "s", "second"));
    let [of_second, of_first] = shake_hands(&first, &second).unwrap();
    assert_eq!(first.check(Some(&of_second), "second"), Ok(()));
    assert_eq!(second.check(Some(&of_first), "first"), Ok(()));
    assert!(matches!(first.check(Some(&of_second), "third"), Err(PeerDenied::OtherNode { .. })));
}

#[test]
fn the_secret_does_not_give_the_id_of_another_node() {
    let (impostor, second) = (process(&key("c"), "s", "first"), process(&key("b"), "s", "second"));
    let [_, of_impostor] = shake_hands(&impostor, &second).unwrap();
    assert_eq!(second.check(Some(&of_impostor), "first"), Err(PeerDenied::OtherKey { id: "first".into() }));
}

#[test]
fn a_handshake_needs_the_secret_and_the_private_key() {
    let member = process(&key("b"), "s", "second");
    let stranger = process(&key("a"), "x", "first");
    let thief = process(&NodeKey { public: key("a").public, ..key("c") }, "s", "first");
    // `eager` is a stranger that accepts the member's certificate. So only the member's verifier can refuse.
    let mut eager = stranger.clone();
    let settings = Arc::make_mut(&mut eager.client);
    settings.dangerous().set_certificate_verifier(Arc::new(Verifier(shared("s"))));
    for (client, server, why) in [
        (&member, &stranger, CertificateError::UnknownIssuer),
        (&eager, &member, CertificateError::UnknownIssuer),
        (&member, &thief, CertificateError::BadSignature),
        (&thief, &member, CertificateError::BadSignature),
    ] {
        assert_eq!(shake_hands(client, server), Err(why.into()));
    }
}

#[test]
fn every_changed_byte_of_a_certificate_is_refused() {
    let certificate = NodeCertificate { key: key("a").public(), ids: vec!["first".into()] };
    let bytes = certificate.sign(&shared("s"));
    assert_eq!(NodeCertificate::verify(&bytes, &shared("s")), Some(certificate));
    for at in 0..bytes.len() {
        let mut changed = bytes.clone();
        changed[at] ^= 1;
        assert_eq!(NodeCertificate::verify(&changed, &shared("s")), None);
        assert_eq!(NodeCertificate::verify(&bytes[..at], &shared("s")), None);
    }
}

#[test]
fn the_mode_decides_about_plain_connections() {
    for (mode, encrypts, accepts) in
        [(IntraTls::Off, false, true), (IntraTls::On, true, true), (IntraTls::Required, true, false)]
    {
        let tls = PeerTls { mode, ..process(&key("b"), "s", "second") };
        assert_eq!((tls.client().is_some(), tls.check(None, "first").is_ok()), (encrypts, accepts));
    }
    assert!(NodeKey::new(&Secret::new("short")).is_err());
}
