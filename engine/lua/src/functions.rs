//! Libraries of functions, which FUNCTION manages and FCALL calls.
//!
//! Shape: a library is Lua code that registers functions when it is loaded. All libraries share one VM; scripts have
//! another. The AOF, snapshots and replicas get only the source.
//! Invariants: 1. if a library fails to load, its FUNCTION LOAD or RESTORE changes nothing; 2. no two libraries have
//! functions whose names differ only in case; 3. loading a source again registers the same functions.

#[cfg(test)]
mod tests;

use super::exchange::{ApiSettings, KillReason, Resume, ScriptOutcome, Yield};
use super::lua_vm::{Environment, LuaVm, NO_VM};
use super::shebang::{self, Declared};
use bytes::Bytes;
use dovetail_base::map::{self, Map};
use dovetail_seam::log_event::LogLevel;
use std::collections::BTreeMap;
use std::rc::Rc;

/// How long the code of a library may run during FUNCTION LOAD, in ticks of the VM: about half a second. Unlike
/// time, ticks are the same on every machine.
const LOAD_TICKS_MAX: u64 = 5_000;
/// The limit in ticks for loading a library from a snapshot, the AOF or the primary. It is high because another
/// server may have allowed more; it exists so that a damaged file cannot hang the server.
const REPLAY_TICKS_MAX: u64 = 1_000_000;

/// A function of a library.
#[derive(Debug)]
pub struct Function {
    /// The number of the function in the VM.
    pub(super) id: usize,
    /// The name of the function, as the library has written it. FCALL ignores case.
    pub name: Bytes,
    /// The description that the library has given for the function.
    pub description: Option<Bytes>,
    /// The flags of the function.
    pub flags: Declared,
    /// The name of the library that has the function.
    library: Bytes,
}

/// A library.
#[derive(Debug)]
pub struct Library {
    /// The name of the library.
    pub name: Bytes,
    /// The source of the library, including its `#!lua` line.
    pub source: Bytes,
    /// The functions of the library, in the order of their numbers.
    pub functions: Vec<Rc<Function>>,
}

/// The treatment of the existing libraries when others are added.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestorePolicy {
    /// APPEND: the existing libraries stay, and a new library with the name of an existing one is an error.
    Append,
    /// A new library replaces the existing one with its name.
    Replace,
    /// FLUSH: all existing libraries are removed.
    Flush,
}

/// The context for loading a library: where it comes from, and where its log lines go.
#[expect(missing_debug_implementations, reason = "a closure cannot be shown")]
pub struct Loader<'l> {
    /// Whether the library is replayed from a snapshot, the AOF or the primary. It may then take longer to load.
    pub is_replay: bool,
    /// The bytes that the budget of the command allows the library; `None` for no limit but that of the VM.
    pub budget_bytes: Option<usize>,
    /// See [`SharedBuffers::limit_growth`](crate::SharedBuffers::limit_growth).
    pub spare_bytes: Option<u64>,
    /// The settings with which the library runs.
    pub settings: ApiSettings,
    /// Gets the lines that the library logs.
    pub log: &'l mut dyn FnMut(LogLevel, &str),
}

/// The result of loading a library. The error is the text of the error reply.
type LoadResult<T> = Result<T, Vec<u8>>;

/// The functions of a server.
#[derive(Debug)]
pub struct Functions {
    /// The libraries by name. They are sorted, so that all servers list and save them in the same order.
    libraries: BTreeMap<Bytes, Library>,
    /// The functions by their names in lower case.
    by_name: Map<Box<[u8]>, Rc<Function>>,
    /// The id that the next registered function gets.
    next_id: usize,
    seed: u64,
    /// The VM with the code of all libraries; created with the first library. The executor takes it while a function
    /// runs.
    pub(super) vm: Option<Box<LuaVm>>,
}

impl Functions {
    /// Creates an empty set of libraries; `seed` is for the hash table.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            libraries: BTreeMap::new(),
            by_name: map::map(seed),
            next_id: 0,
            seed,
            vm: None,
        }
    }

    /// The libraries, sorted by name.
    pub fn libraries(&self) -> impl ExactSizeIterator<Item = &Library> {
        self.libraries.values()
    }

    /// Creates an empty set of libraries with the same hash seed, to replace this set.
    #[must_use]
    pub fn successor(&self) -> Self {
        Self::new(self.seed)
    }

    /// How many functions there are.
    #[must_use]
    pub fn count(&self) -> usize {
        self.libraries()
            .map(|library| library.functions.len())
            .sum()
    }

    /// Memory of the VM in bytes.
    #[must_use]
    pub fn vm_memory(&self) -> usize {
        self.vm.as_ref().map_or(0, |vm| vm.buffers().memory.get())
    }

    /// Memory of the sources and names in bytes.
    #[must_use]
    pub fn memory(&self) -> usize {
        let sources: usize = self.libraries().map(|library| library.source.len()).sum();
        let each = size_of::<Function>() + size_of::<(Box<[u8]>, Rc<Function>)>();
        sources + self.libraries.len() * size_of::<Library>() + self.count() * each
    }

    /// Finds a function by its name, ignoring case.
    #[must_use]
    pub fn find(&self, name: &[u8]) -> Option<&Rc<Function>> {
        if name.iter().any(u8::is_ascii_uppercase) {
            return self.by_name.get(&*name.to_ascii_lowercase());
        }
        self.by_name.get(name)
    }

    /// Adds a library: FUNCTION LOAD. Returns its name.
    ///
    /// # Errors
    /// Why it cannot be loaded, or that its name is taken and `replaces` is false.
    pub fn load(
        &mut self,
        source: &[u8],
        replaces: bool,
        loader: &mut Loader<'_>,
    ) -> LoadResult<Bytes> {
        let (name, _) = shebang::read_library(source)?;
        if !replaces && self.libraries.contains_key(&*name) {
            return Err(already_exists("Library '", &name, "'"));
        }
        self.restore(&[source.to_vec()], RestorePolicy::Replace, loader)?;
        Ok(name.into())
    }

    /// Adds all these libraries: FUNCTION RESTORE.
    ///
    /// # Errors
    /// Why one of them cannot be added; then none is.
    pub fn restore(
        &mut self,
        sources: &[Vec<u8>],
        policy: RestorePolicy,
        loader: &mut Loader<'_>,
    ) -> LoadResult<()> {
        let mut libraries = BTreeMap::new();
        for source in sources {
            let loaded = shebang::read_library(source).and_then(|(name, code_start)| {
                if libraries.contains_key(&*name) {
                    Err(already_exists("Library '", &name, "'"))
                } else {
                    self.run(name, source, code_start, loader)
                }
            });
            match loaded {
                Ok(library) => {
                    libraries.insert(library.name.clone(), library);
                }
                Err(error) => {
                    self.forget(libraries.values());
                    return Err(error);
                }
            }
        }

        self.add(libraries, policy)
    }

    /// Adds libraries that are already compiled in the VM. If their names conflict under `policy`, discards them
    /// instead.
    fn add(
        &mut self,
        libraries: BTreeMap<Bytes, Library>,
        policy: RestorePolicy,
    ) -> LoadResult<()> {
        if let Err(error) = self.check_names(&libraries, policy) {
            self.forget(libraries.values());
            return Err(error);
        }

        if policy == RestorePolicy::Flush {
            let old = std::mem::take(&mut self.libraries);
            self.by_name.clear();
            self.forget(old.values());
        }

        // Delete all replaced libraries before adding any: a function may move from one library to another.
        for name in libraries.keys() {
            self.delete(name);
        }
        for (name, library) in libraries {
            for function in &library.functions {
                let key = function.name.to_ascii_lowercase().into_boxed_slice();
                // Redis accepts `f` and `F` in the same library. FCALL runs the first one.
                self.by_name.entry(key).or_insert(Rc::clone(function));
            }
            self.libraries.insert(name, library);
        }
        Ok(())
    }

    /// Checks that the names of these libraries and of their functions do not conflict with existing ones.
    fn check_names(
        &self,
        libraries: &BTreeMap<Bytes, Library>,
        policy: RestorePolicy,
    ) -> LoadResult<()> {
        let mut names = libraries.keys();
        if policy == RestorePolicy::Append
            && let Some(name) = names.find(|name| self.libraries.contains_key(*name))
        {
            return Err(already_exists("Library ", name, ""));
        }

        // An existing function keeps its name only if its library is neither flushed nor replaced.
        let stays = |old: &Rc<Function>| {
            policy != RestorePolicy::Flush && !libraries.contains_key(&old.library)
        };
        let mut owners: BTreeMap<Vec<u8>, &Bytes> = BTreeMap::new();
        for function in libraries.values().flat_map(|library| &library.functions) {
            let is_taken = self.find(&function.name).is_some_and(stays);
            let key = function.name.to_ascii_lowercase();
            let first_owner = *owners.entry(key).or_insert(&function.library);
            if is_taken || first_owner != &function.library {
                return Err(already_exists("Function ", &function.name, ""));
            }
        }
        Ok(())
    }

    /// Removes a library. Returns false if there is none of this name.
    pub fn delete(&mut self, name: &[u8]) -> bool {
        let Some(library) = self.libraries.remove(name) else {
            return false;
        };
        for function in &library.functions {
            self.by_name.remove(&*function.name.to_ascii_lowercase());
        }
        self.forget([&library]);
        true
    }

    /// Removes all libraries and the VM.
    pub fn flush(&mut self) {
        *self = self.successor();
    }

    /// Removes the compiled functions of these libraries from the VM.
    fn forget<'l>(&mut self, libraries: impl IntoIterator<Item = &'l Library>) {
        let functions = libraries.into_iter().flat_map(|library| &library.functions);
        for id in functions.map(|function| function.id) {
            self.forget_id(id);
        }
    }

    fn forget_id(&mut self, id: usize) {
        if let Some(vm) = self.vm.as_mut().filter(|vm| !vm.has_ended()) {
            let done = vm.resume(Resume::Forget { id });
            debug_assert_eq!(done, Some(Yield::Ready), "the VM keeps an old function");
            vm.expect_garbage();
        }
    }

    /// Runs the code of a library, without its `#!lua` line. Returns the library with the functions that it has
    /// registered.
    fn run(
        &mut self,
        name: Vec<u8>,
        source: &[u8],
        code_start: usize,
        loader: &mut Loader<'_>,
    ) -> LoadResult<Library> {
        // Create the VM if there is none, or if the last one has failed.
        self.revive(loader.settings)?;
        let vm = self.vm.as_mut().ok_or(NO_VM)?;

        let first_id = self.next_id;
        let loaded = run_library(vm, first_id, &source[code_start..], loader);
        let registered = vm.buffers().registered.take();
        self.next_id += registered.len();

        if let Err(error) = loaded {
            for id in first_id..self.next_id {
                self.forget_id(id);
            }
            return Err(error);
        }
        if registered.is_empty() {
            return Err(b"ERR No functions registered".to_vec());
        }

        let name = Bytes::from(name);
        let functions = registered.into_iter().zip(first_id..);
        let functions = functions.map(|(function, id)| Function {
            id,
            name: function.name.into(),
            description: function.description.map(Bytes::from),
            flags: function.flags,
            library: name.clone(),
        });
        Ok(Library {
            functions: functions.map(Rc::new).collect(),
            source: Bytes::copy_from_slice(source),
            name,
        })
    }

    /// Creates the VM if there is none. If an earlier one has failed, the new one gets the code of all libraries.
    ///
    /// # Errors
    /// When there is no memory for it.
    pub fn revive(&mut self, settings: ApiSettings) -> LoadResult<()> {
        if self.vm.as_ref().is_some_and(|vm| !vm.has_ended()) {
            return Ok(());
        }

        let mut vm = Box::new(LuaVm::new(Environment::Functions).ok_or(NO_VM)?);
        let mut loader = Loader {
            is_replay: true,
            budget_bytes: None,
            spare_bytes: None,
            settings,
            // Discard the log lines: the library already logged them when it was first loaded.
            log: &mut |_, _| {},
        };
        for library in self.libraries.values() {
            let first_id = library.functions.first().map_or(0, |function| function.id);
            let (_, code_start) = shebang::read_library(&library.source)?;
            run_library(
                &mut vm,
                first_id,
                &library.source[code_start..],
                &mut loader,
            )?;
            let registered = vm.buffers().registered.take();
            debug_assert_eq!(
                registered.len(),
                library.functions.len(),
                "a library registers other functions when it is loaded again"
            );
        }

        self.vm = Some(vm);
        Ok(())
    }

    /// Asserts that the index agrees with the libraries.
    ///
    /// # Panics
    /// When they differ.
    pub fn check(&self) {
        let mut names = 0;
        for (name, library) in &self.libraries {
            assert_eq!(name, &library.name, "the name of a library");
            assert!(!library.functions.is_empty(), "a library without functions");
            for function in &library.functions {
                assert_eq!(&function.library, name, "the library of a function");
                let found = self.find(&function.name).expect("its functions are known");
                assert_eq!(&found.library, name, "another library has the function");
                names += usize::from(Rc::ptr_eq(found, function));
            }
        }
        assert_eq!(names, self.by_name.len(), "functions without a library");
    }
}

fn already_exists(what: &str, name: &[u8], after: &str) -> Vec<u8> {
    let what = what.as_bytes();
    let after = after.as_bytes();
    [b"ERR ", what, name, after, b" already exists"].concat()
}

/// Compiles and runs a library. Its functions are in the buffer `registered` afterwards, even after an error.
fn run_library(
    vm: &mut LuaVm,
    first_id: usize,
    code: &[u8],
    loader: &mut Loader<'_>,
) -> LoadResult<()> {
    vm.set_source(code);
    vm.buffers().budget_bytes.set(loader.budget_bytes);
    vm.buffers().limit_growth(loader.spare_bytes);
    vm.buffers().settings.set(loader.settings);
    // The time limit is counted in ticks: the periodic yields of running Lua code.
    let ticks_max = if loader.is_replay {
        REPLAY_TICKS_MAX
    } else {
        LOAD_TICKS_MAX
    };

    let mut resume = Resume::Load { first_id };
    let mut ticks = 0;
    let prefix = loop {
        resume = match vm.resume(resume).ok_or(NO_VM)? {
            Yield::Tick => {
                ticks += 1;
                if ticks > ticks_max {
                    Resume::Kill(KillReason::ByUser)
                } else {
                    Resume::Continue
                }
            }
            Yield::Log { level, line } => {
                (loader.log)(level, &line);
                Resume::Continue
            }
            Yield::CompileFailed => break "ERR Error compiling function: ",
            Yield::Finished(ScriptOutcome::Replied) => {
                vm.buffers().clear_and_shrink();
                return Ok(());
            }
            Yield::Finished(_) => break "ERR Error registering functions: ",
            step => {
                debug_assert!(false, "a library cannot ask for {step:?}");
                Resume::Kill(KillReason::ByUser)
            }
        };
    };

    let mut reason = vm.buffers().text.take();
    vm.buffers().location.take();
    if ticks > ticks_max {
        reason = b"ERR FUNCTION LOAD timeout".to_vec();
    }
    Err([prefix.as_bytes(), &reason].concat())
}
