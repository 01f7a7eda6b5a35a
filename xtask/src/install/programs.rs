//! `cargo x setup --programs`: installs programs that use Redis, for the suite `programs`.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::install::setup::{self, npm_install, pip_install_for_old_python};
use crate::workspace::{Workspace, apt_install, is_installed, output_of};

/// The newest Python that langchain-redis accepts, the programs for it, then the packages that they need. langchain-redis also
/// holds back huggingface-hub.
const PYTHON: &[&str] = &[
    "python=3.13",
    "celery==5.7.0",
    "confluent-kafka==2.17.0",
    "django==6.1.4",
    "huggingface-hub==1.32.0",
    "langchain-redis==0.2.6",
    "langgraph==1.3.7",
    "langgraph-checkpoint-redis==0.5.2",
    "limits==5.8.0",
    "nats-py==2.17.0",
    "onnxruntime==1.32.0",
    "pottery==3.0.1",
    "rdbtools-tikon93==0.2.0",
    "redis==8.2.1",
    "redis-om==1.2.0",
    "redisvl==0.30.0",
    "rq==3.1.0",
    "rq-scheduler==0.14.0",
    "tokenizers==1.0.1",
    "valkey-glide==2.7.0",
    // The packages that they need.
    "amqp==5.4.2",
    "annotated-types==0.9.0",
    "anyio==4.17.0",
    "asgiref==3.14.1",
    "attrs==26.2.0",
    "billiard==4.3.2",
    "certifi==2026.10.19.post1",
    "cffi==2.1.1",
    "charset-normalizer==3.5.3",
    "click==8.5.1",
    "click-didyoumean==0.3.1",
    "click-plugins==1.1.1.2",
    "click-repl==0.4.1",
    "croniter==8.0.1",
    "crontab==1.0.5",
    "cryptography==51.0.1",
    "deprecated==3.0.1",
    "distro==1.9.0",
    "filelock==4.8.0",
    "flatbuffers==26.12.11",
    "freezegun==1.5.5",
    "fsspec==2027.1.0",
    "h11==0.16.0",
    "hf-xet==1.5.2",
    "hiredis==3.5.0",
    "httpcore==1.0.9",
    "httpcore2==2.19.1",
    "httpx==0.29.0",
    "httpx2==2.19.1",
    "idna==3.22",
    "jinja2==3.1.6",
    "jsonpatch==1.49",
    "jsonpath-ng==1.18.0",
    "jsonpointer==3.16",
    "kombu==5.7.0",
    "langchain-core==1.9.10",
    "langchain-protocol==0.0.22",
    "langgraph-checkpoint==4.4.3",
    "langgraph-prebuilt==1.2.0",
    "langgraph-sdk==0.4.17",
    "langsmith==0.19.0",
    "markupsafe==3.0.4",
    "meteorjson==3.13.1",
    "ml-dtypes==0.7.0",
    "mmh3==5.3.2",
    "more-itertools==11.2.1",
    "numpy==2.6.0",
    "orjson==3.13.0",
    "ormsgpack==1.14.0",
    "outcome==1.3.0.post0",
    "packaging==26.4",
    "prompt-toolkit==3.0.53",
    "protobuf==7.37.1",
    "pycparser==3.13",
    "pydantic==2.14.4",
    "pydantic-core==2.50.5",
    "pydantic-extra-types==2.11.1",
    "python-dateutil==2.9.0.post0",
    "python-ulid==3.1.0",
    "pyyaml==6.0.5",
    "requests==2.34.2",
    "requests-toolbelt==1.0.0",
    "setuptools==84.2.1",
    "six==1.17.0",
    "sniffio==1.3.1",
    "sortedcontainers==2.4.0",
    "sqlparse==0.6.1",
    "tenacity==9.3.0",
    "tqdm==4.70.2",
    "trio==0.35.0",
    "truststore==0.10.5",
    "types-cffi==2.1.0.20261220",
    "types-pyopenssl==24.1.0.20240722",
    "types-redis==4.6.0.20241004",
    "types-setuptools==84.2.0.20270108",
    "typing-extensions==4.16.0",
    "typing-inspection==0.4.5",
    "tzlocal==5.4.5",
    "urllib3==2.8.1",
    "uuid-utils==1.3.0",
    "vine==5.1.0",
    "wcwidth==0.9.7",
    "websockets==17.4",
    "wrapt==2.5.2",
    "xxhash==4.1.0",
    "zstandard==0.26.0",
];

/// The same for LlamaIndex, which needs older versions of redis-py, RedisVL and ml-dtypes. The last has no build for Python 3.13.
const LLAMA_INDEX: &[&str] = &[
    "python=3.12",
    "huggingface-hub==2.10.0",
    "llama-index-vector-stores-redis==0.9.0",
    "onnxruntime==1.32.0",
    "tokenizers==1.0.1",
    // The packages that they need.
    "aiohappyeyeballs==2.7.1",
    "aiohttp==3.14.5",
    "aiosignal==1.4.0",
    "aiosqlite==0.22.1",
    "annotated-types==0.9.0",
    "anyio==4.17.0",
    "attrs==26.2.0",
    "banks==2.5.1",
    "certifi==2026.10.19.post1",
    "charset-normalizer==3.5.3",
    "click==8.5.1",
    "cloudpickle==3.1.3",
    "colorama==0.4.6",
    "coloredlogs==15.0.2",
    "dataclasses-json==0.6.7",
    "defusedxml==0.7.1",
    "deprecated==3.0.1",
    "dirtyjson==1.0.8",
    "filelock==4.8.0",
    "filetype==1.2.0",
    "flatbuffers==26.12.11",
    "frozenlist==1.8.0",
    "fsspec==2027.1.0",
    "greenlet==3.5.6",
    "griffe==2.5.0",
    "griffecli==2.5.0",
    "griffelib==2.5.0",
    "h11==0.16.0",
    "hf-xet==1.9.0",
    "httpcore==1.0.9",
    "httpcore2==2.19.1",
    "httpx==0.29.0",
    "httpx2==2.19.1",
    "humanfriendly==10.1",
    "idna==3.22",
    "jinja2==3.1.6",
    "joblib==1.6.0",
    "llama-index-core==0.14.26",
    "llama-index-instrumentation==0.6.0",
    "llama-index-workflows==2.26.1",
    "markupsafe==3.0.4",
    "marshmallow==3.26.2",
    "ml-dtypes==0.4.1",
    "multidict==7.3.0",
    "mypy-extensions==1.2.0",
    "nest-asyncio==1.6.0",
    "networkx==3.7",
    "nltk==3.10.4",
    "numpy==2.6.0",
    "packaging==26.4",
    "pillow==13.1.0",
    "platformdirs==4.17.0",
    "propcache==0.5.4",
    "protobuf==7.37.1",
    "pydantic==2.14.4",
    "pydantic-core==2.50.5",
    "pyjwt==2.16.0",
    "python-ulid==3.2.1",
    "pyyaml==6.0.5",
    "redis==5.3.1",
    "redisvl==0.4.1",
    "regex==2027.1.8",
    "requests==2.34.2",
    "setuptools==84.2.1",
    "sqlalchemy==2.1.11",
    "tabulate==0.9.0",
    "tenacity==9.3.0",
    "tiktoken==0.14.0",
    "tinytag==2.3.4",
    "tqdm==4.70.2",
    "truststore==0.10.5",
    "typing-extensions==4.16.0",
    "typing-inspect==0.9.0",
    "typing-inspection==0.4.5",
    "urllib3==2.8.1",
    "wrapt==2.5.2",
    "yarl==1.25.1",
];

/// The programs for Node. The date pins the packages that they need.
const NODE: &[&str] = &[
    "--before=2027-01-10",
    "@socket.io/redis-adapter@8.3.0",
    "bull@4.16.5",
    "bullmq@6.9.14",
    "connect-redis@11.0.0",
    "express@5.3.0",
    "express-session@1.19.0",
    "ioredis@6.2.0",
    "redis@6.4.0",
    "socket.io@4.8.4",
    "socket.io-client@4.8.4",
];

/// The programs from Debian, with their packages. The release of Debian decides which versions they have.
const DEBIAN: &[(&str, &str)] = &[
    ("cc", "gcc"),
    ("ccache", "ccache"),
    ("nutcracker", "nutcracker"),
    ("php", "php-cli"),
    ("prometheus-redis-exporter", "prometheus-redis-exporter"),
    ("promtool", "prometheus"),
];

/// The libraries for PHP: an expression that is true when a library is installed, and its Debian package.
const PHP: &[(&str, &str)] = &[
    ("extension_loaded('redis')", "php-redis"),
    (
        "stream_resolve_include_path('Symfony/Component/EventDispatcher/autoload.php')",
        "php-symfony-event-dispatcher",
    ),
    (
        "stream_resolve_include_path('Symfony/Component/Messenger/Bridge/Redis/autoload.php')",
        "php-symfony-redis-messenger",
    ),
];

/// Installs what is missing. Returns quickly if nothing is missing.
pub(crate) fn install(workspace: &Workspace) -> Result<()> {
    let folder = setup::folder(workspace).join("programs");
    debian().context("programs from Debian's packages")?;
    renew(
        &folder.join("python"),
        PYTHON,
        "",
        pip_install_for_old_python,
    )?;
    renew(
        &folder.join("llama-index"),
        LLAMA_INDEX,
        "",
        pip_install_for_old_python,
    )?;
    renew(&folder.join("node"), NODE, "", npm_install)
}

fn debian() -> Result<()> {
    let packages = DEBIAN.iter().chain(PHP).map(|(_, package)| *package);
    let packages: Vec<&str> = packages.collect();
    if missing().is_some() {
        apt_install(&packages)?;
    }
    if let Some(missing) = missing() {
        bail!("{missing} is still missing");
    }
    // Only Debian systems have `dpkg-query`.
    if let Ok(versions) = output_of(Command::new("dpkg-query").arg("--show").args(packages)) {
        print!("{versions}");
    }
    Ok(())
}

fn missing() -> Option<&'static str> {
    let mut names = DEBIAN.iter().map(|(program, _)| *program);
    names.find(|name| !is_installed(name)).or_else(|| {
        let is_missing = |(condition, _): &&(&str, &str)| {
            let question = format!("exit({condition} ? 0 : 1);");
            output_of(Command::new("php").args(["-r", &question])).is_err()
        };
        PHP.iter().find(is_missing).map(|(_, package)| *package)
    })
}

/// Installs the packages, unless the folder has exactly these. The list of packages is written last, so an
/// interrupted installation starts again.
pub(crate) fn renew(
    folder: &Path,
    packages: &[&str],
    remark: &str,
    install: fn(&Path, &[&str]) -> Result<()>,
) -> Result<()> {
    let list = folder.join("installed.txt");
    let wanted = format!("{}\n{remark}\n", packages.join("\n"));
    if fs::read_to_string(&list).is_ok_and(|found| found == wanted) {
        println!("{} is up to date", folder.display());
        return Ok(());
    }
    install(folder, packages)?;
    fs::write(&list, wanted).with_context(|| format!("cannot write {}", list.display()))
}
