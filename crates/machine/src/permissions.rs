//! The owner, group and mode of a path, as they are and as they should be.

/// The bits that count when a file's mode is compared with `mode`: permissions, set-user-id,
/// set-group-id and sticky. The file type bits never count.
pub const MODE_MASK: u32 = 0o7777;

/// The set-user-id and set-group-id bits. The kernel clears them when a file gets a new owner.
pub const SET_ID_BITS: u32 = 0o6000;

/// The IDs of owner and group. `None` leaves the ID unchanged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ids {
    pub uid: Option<u32>,
    pub gid: Option<u32>,
}

/// The owner, group and mode of an existing file, link or directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Attributes {
    pub uid: u32,
    pub gid: u32,
    pub mode: u32,
}

/// The wanted owner, group and mode as numbers. If the resource copies a file and declares no mode,
/// the wanted mode is that of the source file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WantedPermissions {
    pub ids: Ids,
    pub mode: Option<u32>,
}

/// The owner, group and mode for a file that gets new content. Values that the resource does not
/// declare are taken from the existing file. A new owner or group gets no set-id bit, as with
/// chown.
pub fn with_existing_defaults(there: Attributes, rights: WantedPermissions) -> WantedPermissions {
    let WantedPermissions { ids, mode } = rights;
    let lost_bits = if differences(there, rights).0.is_some() { SET_ID_BITS } else { 0 };
    let ids = Ids { uid: ids.uid.or(Some(there.uid)), gid: ids.gid.or(Some(there.gid)) };
    WantedPermissions { ids, mode: mode.or(Some(there.mode & !lost_bits)) }
}

/// Returns the owner and the mode that must be set. `None` means that there is nothing to set.
///
/// A change of owner clears the set-id bits, so the caller must set the owner before the mode.
/// Suppose the owner changes, and the wanted mode has set-id bits. This function then returns the
/// mode even if the file already has that mode, so that the caller restores the bits.
pub fn differences(there: Attributes, rights: WantedPermissions) -> (Option<Ids>, Option<u32>) {
    let WantedPermissions { ids, mode } = rights;
    let change = Ids {
        uid: ids.uid.filter(|uid| *uid != there.uid),
        gid: ids.gid.filter(|gid| *gid != there.gid),
    };
    let owner = (change != Ids::default()).then_some(change);
    let mode = mode
        .filter(|to| there.mode & MODE_MASK != *to || (owner.is_some() && to & SET_ID_BITS != 0));
    (owner, mode)
}
