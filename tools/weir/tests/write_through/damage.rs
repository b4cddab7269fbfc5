//! Bodies that are damaged between the node and the origin.

use super::*;

#[test]
fn a_part_that_is_damaged_on_the_way_is_sent_again() {
    let world = World::start();
    let (id, body) = (begin(&world, "o"), content(3, LARGE));
    world.origin.fail("PART", &[Flip]);
    assert_eq!((part(&world, "o", &id, 1, &body).status, world.origin.count("PART")), (200, 2));
}

#[test]
fn a_body_with_a_stated_md5_is_sent_while_it_arrives() {
    let world = World::start();
    let body = content(4, LARGE);
    let md5 = format!("Content-MD5: {}", STANDARD.encode(checksum::of(ChecksumKind::Md5, &body).value));
    let length = format!("Content-Length: {LARGE}");
    world.origin.fail("PUT", &[Flip]);
    let mut stream = connect(world.port).unwrap();
    stream.write_all(head("PUT /s3/remote/o", &[&length, &md5]).as_bytes()).unwrap();
    stream.write_all(&body[..LARGE - 1]).unwrap();
    world.origin.wait_for("PUT");
    stream.write_all(&body[LARGE - 1..]).unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");
    assert!(world.origin.object("o").unwrap().body == body);
}
