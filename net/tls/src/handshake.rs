//! Drives the handshake of rustls, which has no buffers of its own here.

use rustls::Error;
use rustls::unbuffered::{ConnectionState, EncodeError, UnbufferedStatus};

/// Does what rustls asks for. Returns the bytes that it has used up, and whether it has more to do.
pub fn handshake_step<Side>(
    status: UnbufferedStatus<'_, '_, Side>,
    out: &mut Vec<u8>,
) -> (usize, Result<bool, Error>) {
    let goes_on = status.state.and_then(|state| match state {
        ConnectionState::EncodeTlsData(mut data) => {
            let start = out.len();
            loop {
                match data.encode(&mut out[start..]) {
                    Ok(_) => return Ok(true),
                    Err(EncodeError::InsufficientSize(short)) => out.resize(start + short.required_size, 0),
                    Err(error) => return Err(Error::General(error.to_string())),
                }
            }
        }
        // The records are only queued, but they leave before anything else.
        ConnectionState::TransmitTlsData(data) => {
            data.done();
            Ok(true)
        }
        ConnectionState::BlockedHandshake | ConnectionState::WriteTraffic(_) => Ok(false),
        // The other end has closed. Early data is switched off.
        _ => Err(Error::HandshakeNotComplete),
    });
    (status.discard, goes_on)
}
