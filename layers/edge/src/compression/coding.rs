//! The content codings that the edge can create, and their encoders.

use std::io::{self, Write as _};

use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use zstd::stream::raw::CParameter;

use pangolin_host::connections::Permit;

/// Higher levels need much more time for slightly smaller responses.
const GZIP_LEVEL: u32 = 4;
const ZSTD_LEVEL: i32 = 3;
/// A window of 128 KiB and small tables limit the memory of a response. RFC 9659 allows a window of 8 MB.
const ZSTD_LIMITS: [CParameter; 3] =
    [CParameter::WindowLog(17), CParameter::HashLog(15), CParameter::ChainLog(14)];

/// A content coding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Coding {
    Zstd,
    Gzip,
}

impl Coding {
    pub(super) const ALL: [Self; 2] = [Self::Zstd, Self::Gzip];

    /// Returns the value of `Content-Encoding`.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Zstd => "zstd",
            Self::Gzip => "gzip",
        }
    }
}

/// Compresses one body. It counts towards the limit of compressors until it is dropped.
pub(super) struct Encoder {
    writer: Writer,
    _permit: Permit,
}

enum Writer {
    Zstd(zstd::Encoder<'static, Vec<u8>>),
    Gzip(Box<GzEncoder<Vec<u8>>>),
}

impl Encoder {
    /// With the `length` of the body, zstd allocates less memory for small ones.
    pub(super) fn new(coding: Coding, length: Option<u64>, permit: Permit) -> io::Result<Self> {
        let writer = match coding {
            Coding::Zstd => {
                let mut writer = zstd::Encoder::new(Vec::new(), ZSTD_LEVEL)?;
                for limit in ZSTD_LIMITS {
                    writer.set_parameter(limit)?;
                }
                writer.set_pledged_src_size(length)?;
                Writer::Zstd(writer)
            }
            Coding::Gzip => Writer::Gzip(Box::new(GzEncoder::new(Vec::new(), Compression::new(GZIP_LEVEL)))),
        };
        Ok(Self { writer, _permit: permit })
    }

    /// Adds data, and returns the output that is ready, which is often empty.
    pub(super) fn write(&mut self, data: &[u8]) -> io::Result<Bytes> {
        match &mut self.writer {
            Writer::Zstd(writer) => writer.write_all(data)?,
            Writer::Gzip(writer) => writer.write_all(data)?,
        }
        Ok(self.take_output())
    }

    /// Returns the output that a client needs to decode all data so far.
    pub(super) fn flush(&mut self) -> io::Result<Bytes> {
        match &mut self.writer {
            Writer::Zstd(writer) => writer.flush()?,
            // If earlier output is still waiting, the first call only passes that on, and does not end the block.
            Writer::Gzip(writer) => writer.flush().and_then(|()| writer.flush())?,
        }
        Ok(self.take_output())
    }

    /// Returns the rest of the output.
    pub(super) fn finish(self) -> io::Result<Bytes> {
        let output = match self.writer {
            Writer::Zstd(writer) => writer.finish()?,
            Writer::Gzip(writer) => writer.finish()?,
        };
        Ok(output.into())
    }

    fn take_output(&mut self) -> Bytes {
        let output = match &mut self.writer {
            Writer::Zstd(writer) => writer.get_mut(),
            Writer::Gzip(writer) => writer.get_mut(),
        };
        std::mem::take(output).into()
    }
}
