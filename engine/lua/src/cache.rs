//! The script cache: sources, their SHA1 names, the Lua VM with the compiled scripts, and the state of the running
//! script.

use super::debugger::Debugger;
use super::exchange::{Resume, Yield};
use super::functions::Functions;
use super::lua_vm::{Environment, LuaVm, NO_VM};
use super::shebang::{self, Declared};
use super::{BusyScript, Callee, ScriptRun};
use bytes::Bytes;
use dovetail_base::map::{self, Map};
use std::collections::BTreeSet;

/// The name of a script: the SHA1 of its source in lower-case hex digits.
pub type Sha = [u8; 40];
/// The position of a script in the cache.
pub type ScriptId = usize;

/// How many scripts of EVAL the cache keeps; the least recently used one is evicted first. Scripts of
/// SCRIPT LOAD do not count and are never evicted.
const EVALUATED_MAX: usize = 500;

/// Which command added a script to the cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    Evaluated,
    Loaded,
}

/// One cached script.
#[derive(Debug)]
struct Script {
    sha: Sha,
    source: Bytes,
    declared: Declared,
    origin: Origin,
    /// When the script last ran, as a value of the counter `Scripts::uses`. The least recently used script is
    /// evicted first.
    used: u64,
}

/// The scripts of a server.
#[derive(Debug)]
pub struct Scripts {
    scripts: Vec<Option<Script>>,
    /// The positions in `scripts` that eviction has emptied.
    free: Vec<ScriptId>,
    by_sha: Map<Sha, ScriptId>,
    by_source: Map<Bytes, ScriptId>,
    /// The scripts that may be evicted. There are few, however many scripts are loaded.
    evaluated: BTreeSet<ScriptId>,
    /// The length of all sources.
    source_bytes: usize,
    /// The length of the sources of those scripts that may be evicted.
    evaluated_bytes: usize,
    uses: u64,
    seed: u64,
    /// The Lua VM that runs the cached scripts; created with the first script.
    pub vm: Option<Box<LuaVm>>,
    /// The libraries of functions, which have a VM of their own.
    pub functions: Functions,
    /// The script to run next: EVAL sets it, the executor takes it.
    pub next: Option<ScriptRun>,
    /// A script is running or suspended.
    pub is_running: bool,
    /// Whether scripts may call DEBUG. DEBUG SET-DISABLE-DENY-SCRIPTS sets this.
    pub may_call_debug: bool,
    /// The name of an unknown command that a script called while it was replayed from the AOF or the primary. If
    /// set, the replay has not reproduced the script's original changes.
    pub unknown_command: Option<Box<[u8]>>,
    /// The slow script that blocks the server, if any.
    pub busy: Option<BusyScript>,
    /// How many scripts of EVAL were evicted.
    pub evicted: u64,
    /// Whether scripts can be debugged.
    has_debugger: bool,
}

impl Scripts {
    /// An empty cache; `seed` is for the hash tables.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            scripts: Vec::new(),
            free: Vec::new(),
            by_sha: map::map(seed),
            by_source: map::map(seed),
            evaluated: BTreeSet::new(),
            source_bytes: 0,
            evaluated_bytes: 0,
            uses: 0,
            seed,
            vm: None,
            functions: Functions::new(seed),
            next: None,
            is_running: false,
            may_call_debug: false,
            unknown_command: None,
            busy: None,
            evicted: 0,
            has_debugger: false,
        }
    }

    /// Sets whether SCRIPT DEBUG is allowed.
    #[must_use]
    pub fn with_debugger(self, has_debugger: bool) -> Self {
        Self {
            has_debugger,
            ..self
        }
    }

    /// Whether scripts can be debugged.
    #[must_use]
    pub const fn has_debugger(&self) -> bool {
        self.has_debugger
    }

    /// How many scripts are cached.
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_sha.len()
    }

    /// Whether no script is cached.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_sha.is_empty()
    }

    /// Memory of the VM in bytes.
    #[must_use]
    pub fn vm_memory(&self) -> usize {
        self.vm.as_ref().map_or(0, |vm| vm.buffers().memory.get())
    }

    /// The bytes that finished scripts and functions have left to the garbage collector. They do not count towards
    /// `maxmemory`: a script that only reads would otherwise make a full cache evict keys or refuse writes.
    #[must_use]
    pub fn garbage_memory(&self) -> usize {
        let vms = [&self.vm, &self.functions.vm].into_iter().flatten();
        vms.map(|vm| vm.buffers().garbage.get()).sum()
    }

    /// Memory of the cache in bytes, without the VM.
    #[must_use]
    pub fn cache_memory(&self) -> usize {
        self.source_bytes + self.len() * (size_of::<Script>() + size_of::<(Sha, ScriptId)>())
    }

    /// Frees the garbage of the VMs that have not worked since the last call.
    pub fn trim(&mut self) {
        if self.is_running {
            return;
        }
        for vm in [&mut self.vm, &mut self.functions.vm].into_iter().flatten() {
            vm.trim();
        }
    }

    /// The VM for `callee`: that of the scripts or that of the functions. `None` while the executor has taken it to
    /// run code.
    pub const fn vm_of(&mut self, callee: &Callee) -> &mut Option<Box<LuaVm>> {
        match callee {
            Callee::Script(_) => &mut self.vm,
            Callee::Function(_) => &mut self.functions.vm,
        }
    }

    /// The name of `callee` in error messages: the SHA1 of a script, or the name of a function.
    #[must_use]
    pub fn name_of(&self, callee: &Callee) -> String {
        match callee {
            Callee::Script(id) => String::from_utf8_lossy(&self.sha(*id)).into_owned(),
            Callee::Function(function) => String::from_utf8_lossy(&function.name).into_owned(),
        }
    }

    /// The flags that `callee` declares.
    #[must_use]
    pub fn declared_by(&self, callee: &Callee) -> Declared {
        match callee {
            Callee::Script(id) => self.declared(*id),
            Callee::Function(function) => function.flags,
        }
    }

    /// Finds a script by its SHA1 in lower or upper case.
    #[must_use]
    pub fn find(&self, name: &[u8]) -> Option<ScriptId> {
        let mut sha: Sha = name.try_into().ok()?;
        sha.make_ascii_lowercase();
        self.by_sha.get(&sha).copied()
    }

    /// The SHA1 of a script.
    #[must_use]
    pub fn sha(&self, id: ScriptId) -> Sha {
        self.script(id).map_or([b'0'; 40], |script| script.sha)
    }

    /// The text of the script with this SHA1.
    #[must_use]
    pub fn source(&self, name: &[u8]) -> Option<&Bytes> {
        self.script(self.find(name)?).map(|script| &script.source)
    }

    /// The flags that the script declares in its first line.
    #[must_use]
    pub fn declared(&self, id: ScriptId) -> Declared {
        self.script(id)
            .map(|script| script.declared)
            .unwrap_or_default()
    }

    fn script(&self, id: ScriptId) -> Option<&Script> {
        self.scripts.get(id).and_then(Option::as_ref)
    }

    /// Returns the script with this source for EVAL. Compiles it if it is new.
    ///
    /// # Errors
    /// The error line, when the source does not compile.
    pub fn find_or_compile(&mut self, source: &[u8]) -> Result<ScriptId, Vec<u8>> {
        self.find_or_compile_within(source, usize::MAX)
    }

    /// Like [`Self::find_or_compile`], and evicts other scripts of EVAL if the sources would exceed `bytes_max`.
    ///
    /// # Errors
    /// As [`Self::find_or_compile`].
    pub fn find_or_compile_within(
        &mut self,
        source: &[u8],
        bytes_max: usize,
    ) -> Result<ScriptId, Vec<u8>> {
        if let Some(id) = self.by_source.get(source) {
            return Ok(*id);
        }

        let room = bytes_max.saturating_sub(source.len());
        while self.evaluated.len() >= EVALUATED_MAX || self.evaluated_bytes > room {
            if !self.evict_oldest() {
                break;
            }
        }
        self.add(source, Origin::Evaluated)
    }

    /// Whether SCRIPT LOAD has added a script with this source.
    #[must_use]
    pub fn is_loaded(&self, source: &[u8]) -> bool {
        let script = self.by_source.get(source).and_then(|id| self.script(*id));
        script.is_some_and(|script| script.origin == Origin::Loaded)
    }

    /// Returns the script with this source for SCRIPT LOAD: it stays in the cache. Compiles it if it is new.
    ///
    /// # Errors
    /// As [`Self::find_or_compile`].
    pub fn load(&mut self, source: &[u8]) -> Result<ScriptId, Vec<u8>> {
        if let Some(&id) = self.by_source.get(source) {
            if let Some(Some(script)) = self.scripts.get_mut(id)
                && script.origin == Origin::Evaluated
            {
                script.origin = Origin::Loaded;
                self.evaluated.remove(&id);
                self.evaluated_bytes -= source.len();
            }
            return Ok(id);
        }
        self.add(source, Origin::Loaded)
    }

    /// Compiles a script that is not cached yet, and adds it. The error is the line for the client.
    fn add(&mut self, source: &[u8], origin: Origin) -> Result<ScriptId, Vec<u8>> {
        debug_assert!(
            !self.is_running,
            "the VM runs a script, so a second one would be created"
        );
        debug_assert!(
            !self.by_source.contains_key(source),
            "the script is cached already"
        );

        let (declared, code_start) = shebang::read(source)?;
        let id = self.free.last().copied().unwrap_or(self.scripts.len());
        self.compile(id, &source[code_start..])?;
        self.free.pop();

        let mut sha: Sha = [0; 40];
        let digest = sha1_smol::Sha1::from(source).digest().to_string();
        sha.copy_from_slice(digest.as_bytes());
        let source = Bytes::copy_from_slice(source);
        self.by_sha.insert(sha, id);
        self.by_source.insert(source.clone(), id);
        debug_assert_eq!(
            self.by_sha.len(),
            self.by_source.len(),
            "two sources have the same digest"
        );

        self.source_bytes += source.len();
        if origin == Origin::Evaluated {
            self.evaluated.insert(id);
            self.evaluated_bytes += source.len();
        }

        let script = Some(Script {
            sha,
            source,
            declared,
            origin,
            used: self.uses,
        });
        if id == self.scripts.len() {
            self.scripts.push(script);
        } else {
            self.scripts[id] = script;
        }
        Ok(id)
    }

    /// Compiles `source` in the VM, which is created on first use, and stores it there as `id`.
    fn compile(&mut self, id: ScriptId, source: &[u8]) -> Result<(), Vec<u8>> {
        if self.vm.is_none() {
            self.vm = LuaVm::new(Environment::Scripts).map(Box::new);
        }
        let vm = self.vm.as_mut().ok_or(NO_VM)?;

        vm.set_source(source);
        match vm.resume(Resume::Compile { id }) {
            Some(Yield::Compiled) => Ok(()),
            Some(_) => {
                let reason = vm.buffers().text.borrow();
                let before = b"ERR Error compiling script (new function): ".as_slice();
                Err([before, &reason].concat())
            }
            None => {
                // The compiled scripts were lost with the VM, so the cache is emptied: clients must send them again.
                self.flush();
                Err(NO_VM.into())
            }
        }
    }

    /// Evicts the least recently used script of EVAL. Returns false if there is none.
    fn evict_oldest(&mut self) -> bool {
        let used = |id: &&ScriptId| self.script(**id).map(|script| script.used);
        let Some(&id) = self.evaluated.iter().min_by_key(used) else {
            return false;
        };

        if let Some(script) = self.scripts[id].take() {
            self.free.push(id);
            self.by_sha.remove(&script.sha);
            self.by_source.remove(&script.source);
            self.evaluated.remove(&id);
            self.source_bytes -= script.source.len();
            self.evaluated_bytes -= script.source.len();
            self.evicted += 1;
        }

        if let Some(vm) = &mut self.vm {
            let done = vm.resume(Resume::Forget { id });
            debug_assert_eq!(done, Some(Yield::Ready), "the VM keeps an evicted script");
        }
        true
    }

    /// Sets the script or function that the executor runs next. Its keys and arguments must be in the shared buffers
    /// of its VM.
    pub fn set_next(&mut self, run: ScriptRun) {
        debug_assert!(
            self.next.is_none() && !self.is_running,
            "another script has not ended yet"
        );
        if let Callee::Script(id) = run.callee {
            debug_assert!(
                self.script(id).is_some(),
                "the script to run is not in the cache"
            );
            self.uses += 1;
            if let Some(Some(script)) = self.scripts.get_mut(id) {
                script.used = self.uses;
            }
        }
        self.next = Some(run);
    }

    /// Creates a VM in which the debugger runs a script, with its code, keys and arguments.
    ///
    /// # Errors
    /// The error for the client.
    pub fn vm_for_debugger(&mut self, run: &ScriptRun) -> Result<Box<LuaVm>, &'static str> {
        if !self.has_debugger {
            return Err("ERR The Lua debugger is not available");
        }
        let Callee::Script(id) = run.callee else {
            return Err("ERR Functions cannot be debugged, only scripts");
        };
        let source = self.script(id).map(|script| script.source.clone());
        let source = source.ok_or("ERR the script is not in the cache any more")?;
        let code_start = shebang::read(&source).map_or(0, |(_, code_start)| code_start);

        let debugger = Debugger::new(&source);
        let mut vm = Box::new(LuaVm::start(Environment::Scripts, Some(debugger)).ok_or(NO_VM)?);
        vm.set_source(&source[code_start..]);
        if vm.resume(Resume::Compile { id }) != Some(Yield::Compiled) {
            return Err(NO_VM);
        }

        // The keys and arguments of this run are in the main VM's buffer. Move them to the new VM.
        if let Some(main_vm) = &self.vm {
            vm.buffers().argv.swap(&main_vm.buffers().argv);
        }
        Ok(vm)
    }

    /// Discards the failed VM of `callee`. For a script this empties the cache; functions are compiled again when
    /// called.
    pub fn forget_failed_vm(&mut self, callee: &Callee) {
        match callee {
            Callee::Script(_) => self.flush(),
            // Keep the sources of the libraries, which belong to the dataset. Only their compiled code is lost.
            Callee::Function(_) => self.functions.vm = None,
        }
    }

    /// Asserts that the indexes agree with the cached scripts.
    ///
    /// # Panics
    /// When they differ.
    pub fn check(&self) {
        self.functions.check();
        let mut evaluated = BTreeSet::new();
        for (id, script) in self.scripts.iter().enumerate() {
            let Some(script) = script else { continue };
            let name = String::from_utf8_lossy(&script.sha);
            assert_eq!(self.by_sha.get(&script.sha), Some(&id), "script {name}");
            let found = self.by_source.get(&script.source);
            assert_eq!(found, Some(&id), "the source of script {name}");
            if script.origin == Origin::Evaluated {
                evaluated.insert(id);
            }
        }

        let mut scripts = self.scripts.iter().flatten();
        assert!(
            scripts.all(|script| script.used <= self.uses),
            "a script would be evicted much too late"
        );
        assert!(
            self.vm.is_some() || self.is_running || self.is_empty(),
            "the VM with the compiled scripts is lost"
        );
        assert!(
            self.next.is_none(),
            "a script was prepared, but did not run"
        );

        let cached = self.scripts.iter().flatten().count();
        assert_eq!(
            (self.by_sha.len(), self.by_source.len()),
            (cached, cached),
            "an index has scripts that are not cached"
        );
        assert_eq!(self.evaluated, evaluated, "the scripts of EVAL");
        assert!(evaluated.len() <= EVALUATED_MAX, "EVAL fills the cache");
    }

    /// Removes all scripts and their VM. The functions stay.
    pub fn flush(&mut self) {
        let functions = Functions::new(self.seed);
        *self = Self {
            evicted: self.evicted,
            may_call_debug: self.may_call_debug,
            has_debugger: self.has_debugger,
            functions: std::mem::replace(&mut self.functions, functions),
            ..Self::new(self.seed)
        };
    }
}
