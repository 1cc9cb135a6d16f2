//! The layout of copied photos, which `platbook pull` writes and the console reads.

use xxhash_rust::xxh3::xxh3_128;

/// Returns the directory of a listing's photos. The ID is hashed because it can be any text.
pub fn photo_directory(source: &str, id: &str) -> String {
    let hash = format!("{:032x}", xxh3_128(id.as_bytes()));
    format!("{source}/{}/{}", &hash[..3], &hash[3..])
}

/// Returns the media type of a raster image. It excludes SVG, which runs scripts.
pub fn image_type(bytes: &[u8]) -> Option<&'static str> {
    let has = |at: usize, mark: &[u8]| bytes.get(at..).is_some_and(|rest| rest.starts_with(mark));
    let types = [
        (has(0, b"\xff\xd8\xff"), "image/jpeg"),
        (has(0, b"\x89PNG\r\n\x1a\n"), "image/png"),
        (has(0, b"GIF87a") || has(0, b"GIF89a"), "image/gif"),
        (has(0, b"RIFF") && has(8, b"WEBP"), "image/webp"),
        (has(4, b"ftypavif"), "image/avif"),
    ];
    types.into_iter().find_map(|(matches, name)| matches.then_some(name))
}
