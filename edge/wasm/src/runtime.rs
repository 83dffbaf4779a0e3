//! The VMs of one worker.
//!
//! Concurrent requests share a plugin's VM, as in Envoy. A trap leaves it in an unknown state, so it is dropped. The
//! other requests don't fail with it: each repeats its request callbacks in the next VM when its response arrives. For
//! the same reason, any VM can be evicted when memory is short.

use crate::budget::{FuelBudget, Usage};
use crate::error::FilterError;
use crate::host::{ClientInfo, StreamState, wall_clock};
use crate::message::{Changes, Message};
use crate::plugin::Plugin;
use crate::vm::{Meter, Vm};
use foldhash::HashMap;
use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Mutex, MutexGuard};

/// The memory of one organization's VMs, and of all.
const TENANT_BYTES_MAX: usize = 96 << 20;
const WORKER_BYTES_MAX: usize = 384 << 20;
/// How long a request waits for its turn. It holds a place at the edge meanwhile, which bounds the queue.
const WAIT_MAX: Duration = Duration::from_secs(3);
const IDLE_MAX: Duration = Duration::from_secs(60);

/// Runs filters on one worker.
#[derive(Debug, Default)]
pub struct Runtime {
    /// An organization runs one callback at a time, so its flood delays others by one slice.
    tenants: RefCell<HashMap<String, Rc<Mutex<Tenant>>>>,
}

#[derive(Debug, Default)]
struct Tenant {
    budget: FuelBudget,
    /// With their last use, the latest last. The one that runs is not here.
    vms: Vec<(Box<Vm>, Instant)>,
}

/// One request in one filter, until its response.
#[derive(Debug)]
pub struct Stream {
    plugin: Arc<Plugin>,
    tenant: Rc<Mutex<Tenant>>,
    /// `None` while a VM has it.
    state: Option<Box<StreamState>>,
    /// Its VM, and its id there.
    context: Option<(Weak<RefCell<Vec<u32>>>, u32)>,
}

impl Stream {
    /// What the filter has done to the request.
    pub fn changes(&mut self) -> &mut Changes {
        &mut self.state.as_mut().expect("only a call of the runtime takes it").request.changes
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        if let Some((vm, id)) = &self.context
            && let Some(abandoned) = vm.upgrade()
        {
            abandoned.borrow_mut().push(*id);
        }
    }
}

impl Runtime {
    /// Starts a plugin and drops it again.
    ///
    /// # Errors
    /// Why each request would fail.
    pub async fn trial(plugin: Plugin) -> Result<(), FilterError> {
        let (budget, started) = (&mut FuelBudget::default(), Instant::now());
        Vm::start(&Arc::new(plugin), &mut Meter { budget, usage: Usage::new(started), started })
            .await
            .map(drop)
    }

    /// Shows a request to a filter.
    ///
    /// # Errors
    /// Why the filter has failed.
    pub async fn on_request(
        &self,
        plugin: Arc<Plugin>,
        client: ClientInfo,
        request: Message,
    ) -> Result<Stream, FilterError> {
        let known = self.tenants.borrow().get(&plugin.org).cloned();
        let tenant = known
            .unwrap_or_else(|| Rc::clone(self.tenants.borrow_mut().entry(plugin.org.clone()).or_default()));
        let state =
            StreamState { client, request, response: None, time: wall_clock(), seed: None, random: None };
        let mut stream = Stream { plugin, tenant, state: Some(Box::new(state)), context: None };
        self.run(&mut stream, &mut None).await.map(|()| stream)
    }

    /// Shows the response to the filter, and returns it with the filter's changes. They count only without an error.
    pub async fn on_response(
        &self,
        mut stream: Stream,
        response: Message,
    ) -> (Message, Result<(), FilterError>) {
        let mut response = Some(response);
        let result = self.run(&mut stream, &mut response).await;
        (
            response.or_else(|| stream.state.take()?.response).expect("the stream has it once it is taken"),
            result,
        )
    }

    async fn run(&self, stream: &mut Stream, response: &mut Option<Message>) -> Result<(), FilterError> {
        let (tenant, mut started) = (Rc::clone(&stream.tenant), Instant::now());
        let mut tenant = match tenant.try_lock().ok().filter(|tenant| tenant.budget.delay(started).is_zero())
        {
            Some(tenant) => tenant,
            None => Box::pin(wait_for_turn(&tenant)).await.inspect(|_| started = Instant::now())?,
        };
        let Tenant { budget, vms } = &mut *tenant;
        let known = vms.iter_mut().rposition(|(vm, _)| Arc::ptr_eq(&vm.host().plugin, &stream.plugin));
        let vm = known.map(|index| vms.remove(index).0).filter(|vm| vm.has_ids());
        let bytes_before = vm.as_ref().map_or(0, |vm| vm.bytes());
        let mut meter = Meter { budget, usage: Usage::new(started), started };
        let result = run_callbacks(vm, stream, response, &mut meter).await;
        meter.budget.charge(&mut meter.usage, Instant::now());
        let vm = result?;
        let has_grown = vm.bytes() > bytes_before;
        vms.push((vm, started));
        if has_grown {
            while tenant.bytes() > TENANT_BYTES_MAX {
                tenant.vms.remove(0);
            }
            drop(tenant);
            self.evict_from_largest();
        }
        Ok(())
    }

    fn evict_from_largest(&self) {
        let tenants = self.tenants.borrow();
        let mut idle: Vec<_> = tenants.values().filter_map(|tenant| tenant.try_lock().ok()).collect();
        let mut bytes: usize = idle.iter().map(|tenant| tenant.bytes()).sum();
        while bytes > WORKER_BYTES_MAX
            && let Some(largest) = idle.iter_mut().max_by_key(|tenant| tenant.bytes())
        {
            bytes -= largest.vms.remove(0).0.bytes();
        }
    }

    /// Drops the VMs that have been idle for a minute, such as those of earlier deploys. Returns the memory of the rest.
    pub fn sweep(&self, now: Instant) -> usize {
        let mut bytes = 0;
        self.tenants.borrow_mut().retain(|_, shared| {
            let Ok(mut tenant) = shared.try_lock() else { return true };
            tenant.vms.retain(|(_, used)| now.saturating_duration_since(*used) < IDLE_MAX);
            bytes += tenant.bytes();
            !tenant.vms.is_empty() || Rc::strong_count(shared) > 1
        });
        bytes
    }
}

impl Tenant {
    fn bytes(&self) -> usize {
        self.vms.iter().map(|(vm, _)| vm.bytes()).sum()
    }
}

async fn wait_for_turn(tenant: &Mutex<Tenant>) -> Result<MutexGuard<'_, Tenant>, FilterError> {
    let turn = async {
        let tenant = tenant.lock().await;
        let delay = tenant.budget.delay(Instant::now());
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        tenant
    };
    tokio::time::timeout(WAIT_MAX, turn).await.map_err(|_| FilterError::Throttled)
}

/// Returns the VM if it can be used again.
async fn run_callbacks(
    mut vm: Option<Box<Vm>>,
    stream: &mut Stream,
    response: &mut Option<Message>,
    meter: &mut Meter<'_>,
) -> Result<Box<Vm>, FilterError> {
    // A trap for a request that is gone is not this one's.
    if let Some(used) = vm.as_mut().filter(|vm| !vm.abandoned.borrow().is_empty())
        && Box::pin(used.delete_abandoned(meter)).await.is_err()
    {
        vm = None;
    }
    let mut vm = match vm {
        Some(vm) => vm,
        None => Box::pin(Vm::start(&stream.plugin, meter)).await?,
    };
    let known = stream.context.take().filter(|(own, _)| own.as_ptr() == Rc::as_ptr(&vm.abandoned));
    if known.is_none()
        && let Some(state) = &mut stream.state
    {
        (state.request.changes, state.random) = (Changes::default(), None);
    }
    vm.host().stream = stream.state.take();
    let result = async {
        vm.host().is_muted = response.is_some();
        let id = match known {
            Some((_, id)) => id,
            None => vm.on_request(meter).await?,
        };
        vm.host().is_muted = false;
        let Some(state) = vm.host().stream.as_mut().filter(|_| response.is_some()) else {
            stream.context = Some((Rc::downgrade(&vm.abandoned), id));
            return Ok(());
        };
        (state.response, state.time) = (response.take(), wall_clock());
        vm.on_response(id, meter).await
    }
    .await;
    stream.state = vm.host().stream.take();
    result.map(|()| vm)
}
