//! Creates and starts execs on this node.

use std::{error::Error, io, sync::Arc};

use bramble_api_types::exec::Create;
use bramble_cluster::{ContainerId, chain};
use bramble_containers::{CallError, ExecIo, ExecRequest, Refusal, StartFailure};
use bramble_engine::{Engine, Event};

use super::subject::Subject;
use crate::{
    Control, ControlError,
    exec::record::{Exec, Progress},
};

/// The default exit code of a process that failed to start, as in a shell.
const NOT_EXECUTABLE: i32 = 126;

/// Creates an exec in a running container.
pub fn create(
    control: &Control,
    container: &str,
    request: Create,
) -> Result<Arc<Exec>, ControlError> {
    let container = Subject::find(control, container)?;
    container.running()?;
    let exec = control.execs.create(control.cluster.node, container.id, request)?;
    emit(&control.engine, &exec, &format!("exec_create: {}", exec.request.cmd.join(" ")), None);
    Ok(exec)
}

/// Claims an exec for its only start, and returns it with the container to [`launch`] it in.
pub fn claim(control: &Control, id: &str) -> Result<(Arc<Exec>, ContainerId), ControlError> {
    let exec = control.execs.find(id)?;
    let run = Subject::find(control, &exec.container)?.running()?;
    exec.begin()?;
    Ok((exec, run))
}

/// Starts the process on the streams that `open` creates, and returns the caller's ends of them.
///
/// # Errors
/// A message for the user.
pub async fn launch<T>(
    control: &Control,
    exec: &Arc<Exec>,
    run: ContainerId,
    open: impl FnOnce(&Create) -> io::Result<(ExecIo, T)>,
) -> Result<T, String> {
    let Create { cmd, env, working_dir, user, tty, privileged, .. } = &exec.request;
    let request = ExecRequest {
        command: cmd.clone(),
        environment: env.clone(),
        directory: working_dir.clone(),
        user: user.clone(),
        has_terminal: *tty,
        terminal_size: exec.size(),
        is_privileged: *privileged,
    };
    let failed = |error: &(dyn Error + 'static)| {
        exec.advance(Progress::Ended { code: NOT_EXECUTABLE });
        chain(error)
    };
    let (io, streams) = open(&exec.request).map_err(|error| failed(&error))?;
    let started = match control.containers.exec(run, request, io).await {
        Ok(started) => started,
        Err(CallError::Refused(Refusal::NotStarted { reason })) => {
            let (failure, cause) = StartFailure::decode(&reason);
            exec.advance(Progress::Ended { code: failure.exit_code().unwrap_or(NOT_EXECUTABLE) });
            return Err(format!(
                "OCI runtime exec failed: exec failed: unable to start container process: {cause}: \
                 unknown"
            ));
        }
        Err(error) => return Err(failed(&error)),
    };
    exec.advance(Progress::Running { pid: started.pid });
    emit(&control.engine, exec, &format!("exec_start: {}", cmd.join(" ")), None);
    let (exiting, engine) = (Arc::clone(exec), control.engine.clone());
    bramble_threads::spawn(async move {
        let code = started.exit.await;
        exiting.advance(Progress::Ended { code });
        emit(&engine, &exiting, "exec_die", Some(code));
    });
    Ok(streams)
}

/// Emits an event, if the container is standalone.
fn emit(engine: &Engine, exec: &Exec, action: &str, code: Option<i32>) {
    let Ok(container) = engine.find(&exec.container) else { return };
    let event = Event::of(&container, action).with("execID", &exec.id);
    engine.emit(match code {
        Some(code) => event.with("exitCode", code),
        None => event,
    });
}
