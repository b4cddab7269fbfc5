//! Tests that run a node inside the test process. They form one program, because each separate program would link the
//! whole node.

mod appends;
mod bucket_removal;
mod cold_buckets;
mod cold_headers;
mod cold_ranges;
mod cold_refusals;
mod damaged;
mod history;
mod hosts;
mod linearize;
mod meanwhile;
mod mountpaths;
mod no_origin;
mod origins;
mod reads;
mod s3_answers;
mod support;
mod unfiled;

#[path = "../http/mod.rs"]
mod http;
#[path = "../../../origin/tests/support/script.rs"]
#[allow(dead_code, reason = "the tests of origins use the rest")]
mod script;
#[path = "../../../origin/tests/support/server.rs"]
#[allow(dead_code, reason = "the tests of origins use the rest")]
mod server;
