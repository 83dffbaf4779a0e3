//! One instance of a plugin, and the order of its callbacks. After any error it is not used again.

use crate::abi;
use crate::budget::{FuelBudget, Usage};
use crate::error::FilterError;
use crate::host::{Host, StreamState};
use crate::message::Content;
use crate::plugin::Plugin;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use wasmi::{Instance, Store, StoreLimitsBuilder, TypedFunc, TypedResumableCall, WasmParams, WasmResults};

const MEMORY_BYTES_MAX: usize = 32 << 20;
const TABLE_ELEMENTS_MAX: usize = 20_000;
const IMPORTS_MAX: usize = 256;
/// What a VM takes besides its linear memory, roughly.
const OVERHEAD_BYTES: usize = 256 << 10;
/// Fuel for the start, for the callbacks of one message, and for each byte of a buffered body.
const START_FUEL: u64 = 100_000_000;
const MESSAGE_FUEL: u64 = 2_000_000;
const BODY_BYTE_FUEL: u64 = 200;
/// After each slice the clock is read, and after this time the worker's other tasks run.
const SLICE_FUEL: u64 = 10_000;
const YIELD_AFTER: Duration = Duration::from_micros(200);
/// Ends callbacks whose instructions are far slower than their fuel says.
const RUN_TIME_MAX: Duration = Duration::from_secs(10);
const ROOT_ID: u32 = 1;
const CONTINUE: u32 = 0;

/// Takes the context's id, a size, and whether the stream ends; returns an action.
type HttpCallback = Option<TypedFunc<(u32, u32, u32), u32>>;

#[derive(Debug, Clone, Copy, Default)]
struct Callbacks {
    create: Option<TypedFunc<(u32, u32), ()>>,
    /// Those of the request, and those of the response.
    headers: [HttpCallback; 2],
    body: [HttpCallback; 2],
    done: Option<TypedFunc<u32, u32>>,
    log: Option<TypedFunc<u32, ()>>,
    delete: Option<TypedFunc<u32, ()>>,
}

/// Charges the callbacks of one turn to their organization, also if the request is dropped halfway.
#[derive(Debug)]
pub(crate) struct Meter<'a> {
    pub(crate) budget: &'a mut FuelBudget,
    pub(crate) usage: Usage,
    pub(crate) started: Instant,
}

impl Meter<'_> {
    /// Lets other tasks run, for longer if the budget is used up.
    async fn pause(&mut self) -> Result<(), FilterError> {
        let now = Instant::now();
        if now - self.usage.resumed < YIELD_AFTER {
            return Ok(());
        }
        self.budget.charge(&mut self.usage, now);
        match self.budget.delay(now) {
            _ if now - self.started > RUN_TIME_MAX => return Err(FilterError::OutOfFuel),
            Duration::ZERO => tokio::task::yield_now().await,
            delay => tokio::time::sleep(delay).await,
        }
        self.usage.resumed = Instant::now();
        Ok(())
    }
}

#[derive(Debug)]
pub(crate) struct Vm {
    store: Store<Host>,
    callbacks: Callbacks,
    last_id: u32,
    /// The contexts of requests that were dropped before their responses. Streams know their VM by it.
    pub(crate) abandoned: Rc<RefCell<Vec<u32>>>,
}

impl Vm {
    /// Instantiates and configures a plugin.
    pub(crate) async fn start(plugin: &Arc<Plugin>, meter: &mut Meter<'_>) -> Result<Box<Self>, FilterError> {
        let (mut vm, instance) = Self::instantiate(plugin)?;
        vm.refuel(START_FUEL)?;
        let initialize = vm.export::<(), ()>(instance, "_initialize")?;
        vm.call(initialize.or(vm.export(instance, "_start")?), (), meter).await?;
        let main = instance.get_typed_func::<(u32, u32), u32>(&vm.store, "main").ok();
        vm.call(initialize.and(main), (0, 0), meter).await?;
        vm.call(vm.callbacks.create, (ROOT_ID, 0), meter).await?;
        for (name, size) in [("proxy_on_vm_start", 0), ("proxy_on_configure", plugin.config.len() as u32)] {
            let callback = vm.export::<(u32, u32), u32>(instance, name)?;
            if vm.call(callback, (ROOT_ID, size), meter).await? == Some(0) {
                return Err(vm.explained(FilterError::Trap("it refuses its configuration".to_owned())));
            }
        }
        Ok(vm)
    }

    fn instantiate(plugin: &Arc<Plugin>) -> Result<(Box<Self>, Instance), FilterError> {
        let limits = StoreLimitsBuilder::new()
            .memory_size(MEMORY_BYTES_MAX)
            .tables(2)
            .table_elements(TABLE_ELEMENTS_MAX);
        let host = Host {
            plugin: Arc::clone(plugin),
            limits: limits.trap_on_grow_failure(true).build(),
            memory: None,
            allocate: None,
            stream: None,
            context_id: ROOT_ID,
            spare_fuel: 0,
            has_resumed: false,
            is_muted: false,
            last_error: None,
        };
        let module = &plugin.module.0;
        let mut store = Store::new(module.engine(), host);
        store.limiter(|host| &mut host.limits);
        // A start function can't be suspended.
        store.set_fuel(SLICE_FUEL)?;
        let imports: Result<Vec<_>, _> =
            module.imports().take(IMPORTS_MAX).map(|import| abi::resolve(&mut store, &import)).collect();
        let instance = Instance::new(&mut store, module, &imports?)?;
        let mut vm = Box::new(Self {
            store,
            callbacks: Callbacks::default(),
            last_id: ROOT_ID,
            abandoned: Rc::default(),
        });
        vm.callbacks = Callbacks {
            create: vm.export(instance, "proxy_on_context_create")?,
            headers: [
                vm.export(instance, "proxy_on_request_headers")?,
                vm.export(instance, "proxy_on_response_headers")?,
            ],
            body: [
                vm.export(instance, "proxy_on_request_body")?,
                vm.export(instance, "proxy_on_response_body")?,
            ],
            done: vm.export(instance, "proxy_on_done")?,
            log: vm.export(instance, "proxy_on_log")?,
            delete: vm.export(instance, "proxy_on_delete")?,
        };
        let memory = instance
            .get_memory(&vm.store, "memory")
            .ok_or_else(|| FilterError::Trap("it exports no `memory`".to_owned()))?;
        vm.host().memory = Some(memory);
        vm.host().allocate =
            vm.export(instance, "proxy_on_memory_allocate")?.or(vm.export(instance, "malloc")?);
        Ok((vm, instance))
    }

    /// A callback with another signature is an error: skipping it might let requests in.
    fn export<P: WasmParams, R: WasmResults>(
        &self,
        instance: Instance,
        name: &str,
    ) -> Result<Option<TypedFunc<P, R>>, FilterError> {
        let typed =
            instance.get_func(&self.store, name).map(|function| function.typed(&self.store)).transpose();
        typed.map_err(|_| FilterError::Trap(format!("its `{name}` has the wrong signature")))
    }

    pub(crate) fn host(&mut self) -> &mut Host {
        self.store.data_mut()
    }

    pub(crate) fn bytes(&self) -> usize {
        OVERHEAD_BYTES + self.store.data().memory.map_or(0, |memory| memory.data_size(&self.store))
    }

    /// Whether it has ids left for new contexts.
    pub(crate) const fn has_ids(&self) -> bool {
        self.last_id < u32::MAX
    }

    fn stream(&mut self) -> &mut StreamState {
        self.host().stream.as_deref_mut().expect("the runtime lends a stream for its callbacks")
    }

    /// Creates a context for the host's stream, and shows it the request. Returns its id.
    pub(crate) async fn on_request(&mut self, meter: &mut Meter<'_>) -> Result<u32, FilterError> {
        self.last_id += 1;
        let id = self.last_id;
        self.enter(id)?;
        self.call(self.callbacks.create, (id, ROOT_ID), meter).await?;
        self.on_message(id, meter).await.map(|()| id)
    }

    /// Shows a context the response, and ends it.
    pub(crate) async fn on_response(&mut self, id: u32, meter: &mut Meter<'_>) -> Result<(), FilterError> {
        self.enter(id)?;
        self.on_message(id, meter).await?;
        self.call(self.callbacks.done, id, meter).await?;
        self.call(self.callbacks.log, id, meter).await?;
        self.call(self.callbacks.delete, id, meter).await.map(drop)
    }

    /// Ends the contexts whose requests are gone.
    pub(crate) async fn delete_abandoned(&mut self, meter: &mut Meter<'_>) -> Result<(), FilterError> {
        self.refuel(MESSAGE_FUEL)?;
        for id in self.abandoned.take() {
            self.call(self.callbacks.done, id, meter).await?;
            self.call(self.callbacks.delete, id, meter).await?;
        }
        Ok(())
    }

    fn enter(&mut self, id: u32) -> Result<(), FilterError> {
        self.host().context_id = id;
        let body_bytes = match &self.stream().current().content {
            Content::Buffered(body) => body.len() as u64,
            _ => 0,
        };
        self.refuel(MESSAGE_FUEL + BODY_BYTE_FUEL * body_bytes)
    }

    fn refuel(&mut self, fuel: u64) -> Result<(), FilterError> {
        let host = self.host();
        (host.spare_fuel, host.has_resumed, host.last_error) = (fuel - SLICE_FUEL, false, None);
        Ok(self.store.set_fuel(SLICE_FUEL)?)
    }

    async fn on_message(&mut self, id: u32, meter: &mut Meter<'_>) -> Result<(), FilterError> {
        let direction = usize::from(self.stream().response.is_some());
        let message = self.stream().current();
        let headers = (id, message.fields.len() as u32, matches!(message.content, Content::Empty).into());
        let body = match &message.content {
            Content::Empty | Content::Skipped => None,
            // An empty chunk shows whether the filter waits for a body that it would never get.
            Content::NotRequested => Some((id, 0, 0)),
            Content::Buffered(body) => Some((id, body.len() as u32, 1)),
        };
        let mut action = self.call(self.callbacks.headers[direction], headers, meter).await?;
        if let Some(body) = body.filter(|_| self.stream().current().changes.reply.is_none()) {
            let of_body = self.call(self.callbacks.body[direction], body, meter).await?;
            // Only the real body can end a pause of the headers.
            action = if body.2 == 1 { of_body.or(action) } else { of_body.max(action) };
        }
        let goes_on = action.is_none_or(|action| action == CONTINUE) || self.host().has_resumed;
        let message = self.stream().current();
        match message.content {
            _ if goes_on || message.changes.reply.is_some() => Ok(()),
            Content::NotRequested => Err(message.body_not_requested().into()),
            _ => Err(FilterError::Trap(
                "it pauses the stream without a response, and nothing would resume it".to_owned(),
            )),
        }
    }

    /// Calls an export if the module has it.
    async fn call<P: WasmParams, R: WasmResults>(
        &mut self,
        function: Option<TypedFunc<P, R>>,
        params: P,
        meter: &mut Meter<'_>,
    ) -> Result<Option<R>, FilterError> {
        let Some(function) = function else { return Ok(None) };
        let mut before = self.fuel();
        let mut progress = function.call_resumable(&mut self.store, params);
        loop {
            let left = self.fuel();
            meter.usage.fuel += std::mem::replace(&mut before, left).saturating_sub(left);
            let suspended = match progress {
                Ok(TypedResumableCall::Finished(result)) => return Ok(Some(result)),
                Ok(TypedResumableCall::OutOfFuel(suspended)) => suspended,
                Ok(TypedResumableCall::HostTrap(trap)) => {
                    return Err(self.explained(trap.host_error().into()));
                }
                Err(error) => return Err(self.explained(error.into())),
            };
            if suspended.required_fuel() > left {
                return Err(FilterError::OutOfFuel);
            }
            let slice = suspended.required_fuel().saturating_add(SLICE_FUEL).min(left);
            self.host().spare_fuel = left - slice;
            self.store.set_fuel(slice)?;
            Box::pin(meter.pause()).await?;
            progress = suspended.resume(&mut self.store);
        }
    }

    fn fuel(&self) -> u64 {
        self.store.data().spare_fuel + self.store.get_fuel().unwrap_or(0)
    }

    fn explained(&mut self, error: FilterError) -> FilterError {
        match (error, self.host().last_error.take()) {
            (FilterError::Trap(what), Some(logged)) => FilterError::Trap(format!("{what}: {logged}")),
            (error, _) => error,
        }
    }
}
