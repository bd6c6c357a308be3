//! Parses a program's ELF file to find the libraries that the program needs. This module does not
//! run the program or a loader, because the program may be built for another architecture.

use std::path::{Path, PathBuf};

use object::read::elf::{Dyn, FileHeader, ProgramHeader};
use object::{Endianness, LittleEndian, elf};

/// The loader and libraries that a Linux program or library needs.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Needs {
    /// The path of the dynamic loader. `None` if the file is a library or a statically linked
    /// program.
    pub(crate) loader: Option<PathBuf>,
    /// Names of the libraries that the file is linked with.
    pub libraries: Vec<String>,
    /// Folders that the loader searches first (`RUNPATH` or `RPATH`).
    pub folders: Vec<PathBuf>,
    /// The versions of glibc's interface that the file names, such as `2.34` or `ABI_DT_RELR`.
    pub(crate) glibc: Vec<String>,
}

impl Needs {
    /// The oldest glibc that has all of [`Needs::glibc`], as the number after `2.`.
    pub(crate) fn oldest_glibc(&self) -> Option<u32> {
        let release = |version: &String| match version.strip_prefix("ABI_") {
            Some("DT_RELR") => Some(36),
            // All other markers of the linker are at least this new.
            Some(_) => Some(42),
            None => version.split('.').nth(1)?.parse().ok(),
        };
        self.glibc.iter().filter_map(release).max()
    }
}

/// Reads which loader and libraries a program needs.
///
/// # Errors
/// Fails if the file is not a 64-bit Linux program for `arch` (such as `amd64`). The error names
/// the actual file type.
pub(crate) fn needs(path: &Path, bytes: &[u8], arch: &str) -> Result<Needs, String> {
    machine(path, bytes, arch)?;
    dynamic(bytes)
        .ok_or_else(|| format!("{} is damaged; the nodes run Linux/{arch}.", path.display()))
}

/// Uses the first 64 bytes of a program to check whether it is built for `arch`.
///
/// # Errors
/// Fails if the file is not a 64-bit Linux program for `arch` (such as `amd64`). The error names
/// the actual file type.
pub(crate) fn machine(path: &Path, bytes: &[u8], arch: &str) -> Result<(), String> {
    let what = |is: &str| format!("{} is {is}; the nodes run Linux/{arch}.", path.display());
    if !bytes.starts_with(&elf::ELFMAG) {
        return Err(what(foreign(bytes)));
    }
    let header =
        elf::FileHeader64::<Endianness>::parse(bytes).map_err(|_| what("not a 64-bit ELF file"))?;
    let endian = header.endian().map_err(|_| what("a damaged ELF file"))?;
    let machine = match header.e_machine(endian) {
        elf::EM_X86_64 => "amd64",
        elf::EM_AARCH64 => "arm64",
        _ => "another machine",
    };
    if machine != arch || endian != Endianness::Little {
        return Err(what(&format!("a program for {machine}")));
    }
    Ok(())
}

/// The minimum version of the C library (glibc) that a program needs: 34 stands for 2.34.
pub fn c_library(program: &[u8]) -> Option<u32> {
    dynamic(program)?.oldest_glibc()
}

/// The name of the loader in the folder of [`use_libraries_of`].
pub(crate) const LOADER: &str = "ld.so";

/// Makes a program take its loader and its libraries from `folder`, whose path must have at most 8
/// bytes. Returns `None` if the file has no room for that.
///
/// A wrapper script would change the program's name and its `/proc/self/exe`, and a variable would
/// reach the commands that it starts. So both paths replace that of the old loader, and a search
/// path replaces the entry for debuggers. Nothing in the file moves.
pub(crate) fn use_libraries_of(folder: &str, mut program: Vec<u8>) -> Option<Vec<u8>> {
    const ENTRY_BYTES: usize = size_of::<elf::Dyn64<LittleEndian>>();
    let header = elf::FileHeader64::<LittleEndian>::parse(&*program).ok()?;
    let parts = header.program_headers(LittleEndian, &*program).ok()?;
    let part = |kind| parts.iter().find(|part| part.p_type(LittleEndian) == kind);
    let (loader, table) = (part(elf::PT_INTERP)?, part(elf::PT_DYNAMIC)?);
    let entries = table.dynamic(LittleEndian, &*program).ok()??;
    let position = |tag| entries.iter().position(|entry| entry.d_tag.get(LittleEndian) == tag);
    let replaced =
        [elf::DT_RUNPATH, elf::DT_RPATH, elf::DT_DEBUG].into_iter().find_map(position)?;

    let paths = format!("{folder}/{LOADER}\0{folder}\0");
    let folder_address = loader.p_vaddr(LittleEndian) + paths.find('\0')? as u64 + 1;
    // The loader adds this value to the address of the table of strings.
    let strings = entries[position(elf::DT_STRTAB)?].d_val(LittleEndian);
    let mut entry = entries[replaced];
    entry.d_tag.set(LittleEndian, elf::DT_RPATH);
    entry.d_val.set(LittleEndian, folder_address.wrapping_sub(strings));

    let entry_at = usize::try_from(table.p_offset(LittleEndian)).ok()? + replaced * ENTRY_BYTES;
    let paths_at = usize::try_from(loader.p_offset(LittleEndian)).ok()?;
    let room = usize::try_from(loader.p_filesz(LittleEndian)).ok()?;
    let old_path = program.get_mut(paths_at..paths_at.checked_add(room)?)?;
    old_path.get_mut(..paths.len())?.copy_from_slice(paths.as_bytes());
    program[entry_at..][..ENTRY_BYTES].copy_from_slice(object::pod::bytes_of(&entry));
    Some(program)
}

/// Strips symbols and debug information, which make up much of a debug build. If the format is
/// unknown, the file is not changed.
pub fn cut(mut program: Vec<u8>) -> Vec<u8> {
    if let Some(end) = loaded(&program) {
        program.truncate(end);
        // The section table was in the removed part, so clear the header fields that describe the
        // table: `e_shoff`, then `e_shnum` and `e_shstrndx`.
        program[0x28..0x30].fill(0);
        program[0x3c..0x40].fill(0);
    }
    program
}

/// The file offset at which the program's loadable part ends.
fn loaded(program: &[u8]) -> Option<usize> {
    let header = elf::FileHeader64::<LittleEndian>::parse(program).ok()?;
    let parts = header.program_headers(LittleEndian, program).ok()?;
    let parts = parts.iter().filter(|part| part.p_type(LittleEndian) == elf::PT_LOAD);
    let ends = parts.map(|part| part.p_offset(LittleEndian) + part.p_filesz(LittleEndian));
    usize::try_from(ends.max()?).ok().filter(|&end| end <= program.len() && end >= 0x40)
}

fn foreign(bytes: &[u8]) -> &'static str {
    const MACH_O: [[u8; 4]; 3] =
        [[0xcf, 0xfa, 0xed, 0xfe], [0xce, 0xfa, 0xed, 0xfe], [0xca, 0xfe, 0xba, 0xbe]];
    match bytes {
        _ if MACH_O.iter().any(|magic| bytes.starts_with(magic)) => "a Mach-O file",
        [b'M', b'Z', ..] => "a Windows program",
        [b'#', b'!', ..] => "a script",
        _ => "not a program",
    }
}

fn dynamic(bytes: &[u8]) -> Option<Needs> {
    let header = elf::FileHeader64::<LittleEndian>::parse(bytes).ok()?;
    let headers = header.program_headers(LittleEndian, bytes).ok()?;
    let mut needs = Needs::default();
    let mut entries: &[elf::Dyn64<LittleEndian>] = &[];
    for program in headers {
        if let Ok(Some(loader)) = program.interpreter(LittleEndian, bytes) {
            needs.loader = Some(PathBuf::from(String::from_utf8_lossy(loader).into_owned()));
        }
        if let Ok(Some(found)) = program.dynamic(LittleEndian, bytes) {
            entries = found;
        }
    }
    let value = |tag| {
        let entry = entries.iter().find(|entry| entry.d_tag.get(LittleEndian) == tag);
        entry.map(|entry| entry.d_val(LittleEndian))
    };
    let Some(table) = value(elf::DT_STRTAB) else {
        return Some(needs);
    };
    let (start, first, _) = (headers.iter())
        .filter(|p| p.p_type(LittleEndian) == elf::PT_LOAD)
        .map(|p| (p.p_vaddr(LittleEndian), p.p_offset(LittleEndian), p.p_filesz(LittleEndian)))
        .find(|(address, _, size)| (*address..address + size).contains(&table))?;
    let strings = bytes.get(usize::try_from(first + (table - start)).ok()?..)?;
    let text = |offset: u64| -> Option<String> {
        let rest = strings.get(usize::try_from(offset).ok()?..)?;
        let end = rest.iter().position(|byte| *byte == 0)?;
        Some(String::from_utf8_lossy(&rest[..end]).into_owned())
    };
    let names = strings.get(..usize::try_from(value(elf::DT_STRSZ)?).ok()?)?;
    let versions = names.split(|byte| *byte == 0).filter_map(|name| name.strip_prefix(b"GLIBC_"));
    needs.glibc = versions.map(|version| String::from_utf8_lossy(version).into_owned()).collect();
    for entry in entries {
        let tag = entry.d_tag.get(LittleEndian);
        if tag == elf::DT_NEEDED {
            needs.libraries.push(text(entry.d_val(LittleEndian))?);
        } else if tag == elf::DT_RUNPATH || tag == elf::DT_RPATH {
            let folders = text(entry.d_val(LittleEndian))?;
            needs.folders.extend(folders.split(':').map(PathBuf::from));
        }
    }
    Some(needs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_program_format_is_named() {
        for (bytes, text) in [
            (&[0xcf, 0xfa, 0xed, 0xfe, 0][..], "x is a Mach-O file; the nodes run Linux/arm64."),
            (b"MZ..", "x is a Windows program; the nodes run Linux/arm64."),
            (b"#!/bin/sh", "x is a script; the nodes run Linux/arm64."),
            (b"", "x is not a program; the nodes run Linux/arm64."),
            (b"\x7fELF", "x is not a 64-bit ELF file; the nodes run Linux/arm64."),
        ] {
            assert_eq!(needs(Path::new("x"), bytes, "arm64"), Err(text.to_owned()));
        }
    }

    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    #[test]
    fn this_test_names_its_c_library() {
        let version = c_library(&std::fs::read(std::env::current_exe().unwrap()).unwrap()).unwrap();
        assert!(version >= 17, "{version}");
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn program_runs_without_the_parts_that_are_not_loaded() {
        use std::io::Write as _;
        use std::os::unix::fs::OpenOptionsExt as _;

        let whole = std::fs::read(std::env::current_exe().unwrap()).unwrap();
        let length = whole.len();
        let short = cut(whole);
        assert!(short.len() < length / 10 * 9, "{} of {length}", short.len());
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("short");
        let mut file =
            std::fs::OpenOptions::new().create_new(true).write(true).mode(0o755).open(&path);
        file.as_mut().unwrap().write_all(&short).unwrap();
        drop(file);
        let output = std::process::Command::new(&path).arg("--help").output().unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).starts_with("Usage:"), "{output:?}");
        assert_eq!(cut(b"#!/bin/sh".to_vec()), b"#!/bin/sh");
    }

    #[cfg(all(target_os = "linux", target_arch = "x86_64"))]
    #[test]
    fn this_test_needs_its_c_library_and_a_loader() {
        let path = std::env::current_exe().unwrap();
        let bytes = std::fs::read(&path).unwrap();
        let seen = needs(&path, &bytes, "amd64").unwrap();
        assert!(seen.libraries.iter().any(|name| name.starts_with("libc.so")), "{seen:?}");
        assert!(seen.loader.is_some());
        let other = needs(&path, &bytes, "arm64").unwrap_err();
        assert!(other.ends_with("is a program for amd64; the nodes run Linux/arm64."), "{other}");
    }
}
