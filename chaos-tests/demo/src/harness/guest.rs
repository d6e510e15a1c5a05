//! The system that a machine in QEMU boots: Debian's kernel, a system in memory, and the agent.
//!
//! The recipe is `chaos-tests/system/lab/guest/build`. It installs nothing on this computer.

use super::error::{HarnessError, system};
use super::process::run;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The built parts that all machines share.
#[derive(Clone, Debug)]
pub struct GuestImage {
    dir: PathBuf,
}

impl GuestImage {
    /// Makes them in this directory, unless they are there. Fetches Debian's packages.
    ///
    /// # Errors
    /// [`HarnessError`] with what the recipe said.
    pub fn build(dir: &Path) -> Result<GuestImage, HarnessError> {
        let recipe = Path::new(env!("CARGO_MANIFEST_DIR")).join("../system/lab/guest/build");
        run(Command::new(recipe).arg(dir), None)?;
        Ok(GuestImage { dir: dir.to_owned() })
    }

    /// One of the files: `vmlinuz`, `base.cpio`, `lab.cpio`.
    pub fn read(&self, file: &str) -> Result<Vec<u8>, HarnessError> {
        let path = self.dir.join(file);
        fs::read(&path).map_err(system(format!("read {}", path.display())))
    }

    /// The program that is most of the system; the lab's DHCP server, too.
    pub fn busybox(&self) -> PathBuf {
        self.dir.join("busybox")
    }

    /// A RAM disk with the agent, the libraries that it is linked with, and files: the path in the guest and the contents. It
    /// is put together below `tree`.
    ///
    /// # Errors
    /// If a program that it takes fails, or a file cannot be written.
    pub fn own_disk(
        &self,
        tree: &Path,
        agent: &Path,
        files: &[(&str, &str)],
    ) -> Result<Vec<u8>, HarnessError> {
        install(tree, agent, "ha-agent")?;
        for (path, text) in files {
            let to = tree.join(path.trim_start_matches('/'));
            let parent = to.parent().unwrap_or(tree);
            let written = fs::create_dir_all(parent).and_then(|()| fs::write(&to, text));
            written.map_err(system(format!("write {}", to.display())))?;
        }
        let packed = tree.with_extension("cpio");
        let mut pack = Command::new("sh");
        pack.args(["-c", "find . | \"$0\" cpio -o -H newc > \"$1\""]).arg(self.busybox()).arg(&packed);
        run(pack.current_dir(tree), None)?;
        fs::read(&packed).map_err(system(format!("read {}", packed.display())))
    }
}

/// Puts a program into `bin` of a tree, with the libraries that it is linked with.
pub fn install(tree: &Path, program: &Path, name: &str) -> Result<(), HarnessError> {
    let put = |from: &Path, to: &str| {
        let to = tree.join(to.trim_start_matches('/'));
        let parent = to.parent().unwrap_or(tree);
        let copied = fs::create_dir_all(parent).and_then(|()| fs::copy(from, &to));
        copied.map(drop).map_err(system(format!("copy {}", from.display())))
    };
    put(program, &format!("/bin/{name}"))?;
    // What debuggers need is most of it, and every byte is fetched and hashed by an emulated processor.
    run(Command::new("strip").arg(tree.join("bin").join(name)), None)?;
    for library in libraries(program)? {
        put(Path::new(&library), &library)?;
    }
    Ok(())
}

fn libraries(program: &Path) -> Result<Vec<String>, HarnessError> {
    let output = Command::new("ldd").arg(program).output().map_err(system("run ldd"))?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    Ok(text.split_whitespace().filter(|word| word.starts_with('/')).map(str::to_owned).collect())
}
