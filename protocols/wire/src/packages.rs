//! The packages that nodes offer to new hosts.

use serde::{Deserialize, Serialize};

use crate::shape::response;

response! {
    /// A package of the node's version.
    Package {
        /// `pangolin-cluster` or `pangolin-connector`.
        name: String,
        /// Debian's name of the processor, such as `arm64`.
        processor: String,
        /// Checksum of the file, in hexadecimal digits.
        sha256: String,
        /// Whether it was added on another node.
        is_copy: bool,
    }

    /// Response to `GET /cluster/packages`.
    PackageList {
        /// The packages of the node that responds.
        packages: Vec<Package>,
    }
}
