//! The shared connection to systemd.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, SystemTime};

use nix::unistd::Uid;
use serde::Serialize;
use tokio::net::UnixStream;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, timeout};
use zbus::connection::Builder;
use zbus::{Connection, DynamicType, Message};

use super::private_socket::PrivateSocket;
use super::signals::Signals;
use super::{Error, Scope, absolute_variable};
use crate::os_error::reason;

const DESTINATION: &str = "org.freedesktop.systemd1";
pub(super) const PATH: &str = "/org/freedesktop/systemd1";
pub(super) const INTERFACE: &str = "org.freedesktop.systemd1.Manager";

/// The longest wait for an answer. systemd answers nothing during a reload, which may take as long.
const ANSWER_MAX: Duration = Duration::from_secs(180);
/// The longest wait for systemd to open its socket again after `daemon-reexec`.
const REEXEC_MAX: Duration = Duration::from_secs(20);
/// The first pause between two attempts. Each further pause is twice as long.
const FIRST_PAUSE: Duration = Duration::from_millis(4);

/// The connection of one scope.
#[derive(Default)]
struct Shared {
    /// Held while a connection is being made.
    connecting: Mutex<()>,
    latest: watch::Sender<Option<Arc<Manager>>>,
}

fn shared(scope: Scope) -> &'static Shared {
    static SYSTEM: LazyLock<Shared> = LazyLock::new(Shared::default);
    static SESSION: LazyLock<Shared> = LazyLock::new(Shared::default);
    match scope {
        Scope::System => &SYSTEM,
        Scope::Session => &SESSION,
    }
}

/// A value that changes whenever systemd may have read its unit files again.
pub async fn definitions_version(scope: Scope) -> Result<(u64, u64), Error> {
    let manager = Manager::get(scope).await?;
    let reloads = *manager.signals.reloads.borrow();
    Ok((manager.number, reloads))
}

/// One connection to systemd.
#[derive(Debug)]
pub struct Manager {
    connection: Connection,
    /// Differs for each connection.
    pub(super) number: u64,
    pub signals: Arc<Signals>,
    /// The start of the agent's last reload of systemd. Held during a reload, so that resources
    /// which need one at the same time share it.
    pub(super) last_reload: Mutex<Option<SystemTime>>,
}

impl Manager {
    /// Returns the open connection, or makes one.
    pub async fn get(scope: Scope) -> Result<Arc<Self>, Error> {
        let shared = shared(scope);
        let _connecting = shared.connecting.lock().await;
        let latest = shared.latest.borrow().clone();
        let deadline = Instant::now() + if latest.is_some() { REEXEC_MAX } else { Duration::ZERO };
        if let Some(manager) = latest.filter(|manager| !manager.connection.is_closed()) {
            return Ok(manager);
        }
        // Nothing announces that systemd listens again.
        let mut pause = FIRST_PAUSE;
        let mut connected = Manager::connect(scope).await;
        while connected.is_err() && Instant::now() < deadline {
            sleep(pause).await;
            pause = (pause * 2).min(Duration::from_millis(500));
            connected = Manager::connect(scope).await;
        }
        let connected = connected.map(Arc::new);
        shared.latest.send_replace(connected.as_ref().ok().cloned());
        // Callers would try again at once after `Disconnected`.
        connected.map_err(|error| Error::Failed(error.to_string()))
    }

    /// Returns a future that ends when anybody has made a new connection after this call.
    pub fn next_connection(scope: Scope) -> impl Future<Output = ()> {
        let mut latest = shared(scope).latest.subscribe();
        async move { while latest.changed().await.is_ok() && latest.borrow().is_none() {} }
    }

    async fn connect(scope: Scope) -> Result<Self, Error> {
        static CONNECTIONS: AtomicU64 = AtomicU64::new(0);
        let uses_bus = scope == Scope::System && !Uid::effective().is_root();
        if scope == Scope::System && !super::is_booted() {
            let text =
                "this host does not run systemd; limit the resource to other hosts with `hosts`";
            return Err(Error::Failed(text.to_owned()));
        }
        let builder = if uses_bus {
            Builder::system()
        } else {
            Builder::socket(PrivateSocket(open_private_socket(scope).await?)).p2p()
        };
        let built = timeout(ANSWER_MAX, builder.method_timeout(ANSWER_MAX).build_message_stream());
        let messages = match built.await {
            Ok(Ok(messages)) => messages,
            _ if uses_bus => {
                let text = "only root can reach systemd without D-Bus; run the agent as root";
                return Err(Error::Failed(text.to_owned()));
            }
            _ => return Err(Error::Disconnected),
        };
        let manager = Manager {
            connection: Connection::from(&messages),
            number: CONNECTIONS.fetch_add(1, Ordering::Relaxed),
            signals: Signals::follow(messages),
            last_reload: Mutex::default(),
        };
        if uses_bus {
            let bus = Some("org.freedesktop.DBus");
            let rule = format!("type='signal',sender='{DESTINATION}'");
            manager
                .connection
                .call_method(bus, "/org/freedesktop/DBus", bus, "AddMatch", &rule)
                .await?;
        } else {
            manager.await_first_answer().await?;
        }
        manager.call("Subscribe", &()).await?;
        Ok(manager)
    }

    /// If a call arrives together with the end of the handshake, systemd overlooks it until another
    /// message arrives.
    async fn await_first_answer(&self) -> Result<(), Error> {
        let mut patience = FIRST_PAUSE;
        loop {
            let ping = self.call_at(PATH, "org.freedesktop.DBus.Peer", "Ping", &());
            match timeout(patience, ping).await {
                Ok(answer) => return answer.map(drop),
                Err(_) => patience *= 2,
            }
        }
    }

    /// Calls a method of systemd's manager object.
    pub(super) async fn call(
        &self,
        method: &str,
        arguments: &(impl Serialize + DynamicType + Sync),
    ) -> Result<Message, Error> {
        self.call_at(PATH, INTERFACE, method, arguments).await
    }

    /// Calls a method. When this returns, all signals from before the answer have been passed on.
    pub(super) async fn call_at(
        &self,
        path: &str,
        interface: &str,
        method: &str,
        arguments: &(impl Serialize + DynamicType + Sync),
    ) -> Result<Message, Error> {
        let call = self.connection.call_method(
            Some(DESTINATION),
            path,
            Some(interface),
            method,
            arguments,
        );
        let answer = call.await;
        let position = match &answer {
            Ok(message) | Err(zbus::Error::MethodError(_, _, message)) => message.recv_position(),
            Err(zbus::Error::InputOutput(error)) if error.kind() != ErrorKind::TimedOut => {
                // A write fails before the reader notices. The next attempt needs a new connection.
                drop(timeout(REEXEC_MAX, self.connection.closed()).await);
                return Err(Error::Disconnected);
            }
            Err(_) => return Ok(answer?),
        };
        let mut passed_on = self.signals.position.subscribe();
        self.while_open(async { drop(passed_on.wait_for(|last| *last >= position).await) }).await?;
        Ok(answer?)
    }

    /// Waits for `work`, but fails if the connection ends first.
    pub async fn while_open<T>(&self, work: impl Future<Output = T>) -> Result<T, Error> {
        tokio::select! {
            biased;
            result = work => Ok(result),
            () = self.connection.closed() => Err(Error::Disconnected),
        }
    }
}

/// Opens the socket on which systemd serves its own user, even without a D-Bus daemon.
async fn open_private_socket(scope: Scope) -> Result<UnixStream, String> {
    let (directory, next_step) = match scope {
        Scope::System => (PathBuf::from("/run"), "check it with `systemctl status`"),
        Scope::Session => (
            absolute_variable("XDG_RUNTIME_DIR")
                .unwrap_or_else(|| format!("/run/user/{}", Uid::effective()).into()),
            "start the user's systemd with `loginctl enable-linger`, or remove `session`",
        ),
    };
    let path = directory.join("systemd/private");
    UnixStream::connect(&path).await.map_err(|error| {
        format!("cannot connect to systemd at {}: {}; {next_step}", path.display(), reason(&error))
    })
}
