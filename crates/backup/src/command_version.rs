//! A backup command states its newest cluster version in its driver name, so that a node sends it only what it can read.

use protocol::ClusterVersion;

const NAME_PREFIX: &str = "accordd backup, cluster version ";

/// The `DRIVER_NAME` of this build's backup commands.
pub fn driver_name() -> String {
    format!("{NAME_PREFIX}{}", ClusterVersion::LATEST as u8)
}

/// The newest cluster version that the command with this driver name supports. Fails if that is below the floor.
pub fn supported_by(driver_name: Option<&str>) -> Result<ClusterVersion, String> {
    match driver_name.and_then(|name| name.strip_prefix(NAME_PREFIX)?.parse().ok()) {
        Some(number) if number >= ClusterVersion::FLOOR as u8 => Ok(ClusterVersion::at_most(number)),
        _ => Err(too_old()),
    }
}

/// Fails if a command that knows the `supported` cluster version cannot back up or restore beside `schema`.
pub fn check_schema(supported: ClusterVersion, schema: &cql_txn::Schema) -> Result<(), String> {
    if supported < ClusterVersion::V7 && schema.needs_v7() { Err(too_old()) } else { Ok(()) }
}

fn too_old() -> String {
    format!(
        "this `accordd backup` is too old for the cluster; nothing is damaged: upgrade the command to accordd {}",
        env!("CARGO_PKG_VERSION")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_below_the_floor_is_told_to_upgrade() {
        let stating = |number: u8| supported_by(Some(&format!("accordd backup, cluster version {number}")));
        assert_eq!(supported_by(Some(&driver_name())), Ok(ClusterVersion::LATEST));
        assert_eq!(stating(ClusterVersion::FLOOR as u8), Ok(ClusterVersion::FLOOR));
        for refused in [stating(ClusterVersion::FLOOR as u8 - 1), supported_by(None), supported_by(Some("accordd"))] {
            assert!(refused.unwrap_err().contains("upgrade the command"));
        }
    }
}
