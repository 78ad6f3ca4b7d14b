//! Puts the console into the binary: what `make build` made in console/dist, or the plain page where nothing was made.

use std::fmt::Write;
use std::path::Path;
use std::{env, fs};

fn main() {
    println!("cargo:rerun-if-changed=../console/dist");
    println!("cargo:rerun-if-changed=../console/plain");
    let root = env::var("CARGO_MANIFEST_DIR").expect("cargo names the package's folder");
    let built = Path::new(&root).join("../console/dist");
    let is_built = built.join("index.html.gz").exists();
    if !is_built {
        println!(
            "cargo:warning=the console was not built, so the node serves a plain query page; `make build` builds it"
        );
    }
    let folder = if is_built { built } else { Path::new(&root).join("../console/plain") };
    let mut files: Vec<_> =
        fs::read_dir(&folder).expect("read the console's folder").map(|file| file.unwrap().path()).collect();
    files.sort();
    // Copies, since a target folder may serve several clones, of which this one may go.
    let out = env::var("OUT_DIR").expect("cargo names a folder for what is made");
    let copies = Path::new(&out).join("console");
    let _ = fs::remove_dir_all(&copies);
    fs::create_dir_all(&copies).expect("make a folder for the console");
    let mut code = String::from("pub static FILES: &[File] = &[\n");
    for path in files {
        let name = path.file_name().and_then(|name| name.to_str()).expect("names are plain text");
        if name.starts_with('.') {
            continue;
        }
        let copy = copies.join(name);
        fs::copy(&path, &copy).expect("copy the console");
        let (name, packed) = name.strip_suffix(".gz").map_or((name, false), |name| (name, true));
        writeln!(code, "    File {{ name: {name:?}, packed: {packed}, bytes: include_bytes!({copy:?}) }},").unwrap();
    }
    code.push_str("];\n");
    fs::write(Path::new(&out).join("console.rs"), code).expect("write the list of files");
}
