//! The functions that a module can import.

mod guest;
mod http;
mod system;

use crate::host::Host;
use guest::{Guest, OK};
use wasmi::{Error, Extern, Func, ImportType, Store};

/// SDKs import much that a plugin never calls, so an unsupported function fails only when it is called.
pub(crate) fn resolve(store: &mut Store<Host>, import: &ImportType<'_>) -> Result<Extern, Error> {
    let function = match import.name() {
        "proxy_get_header_map_value" => Func::wrap(store, http::get_value),
        "proxy_get_header_map_pairs" => Func::wrap(store, http::get_pairs),
        "proxy_set_header_map_pairs" => Func::wrap(store, http::set_pairs),
        "proxy_add_header_map_value" => Func::wrap(store, http::add_value),
        "proxy_replace_header_map_value" => Func::wrap(store, http::replace_value),
        "proxy_remove_header_map_value" => Func::wrap(store, http::remove_value),
        "proxy_get_buffer_bytes" => Func::wrap(store, http::get_buffer),
        "proxy_set_buffer_bytes" => Func::wrap(store, http::set_buffer),
        "proxy_send_local_response" => Func::wrap(store, http::send_local_response),
        "proxy_continue_stream" => Func::wrap(store, system::continue_stream),
        "proxy_set_effective_context" => Func::wrap(store, system::set_effective_context),
        "proxy_get_property" => Func::wrap(store, system::get_property),
        "proxy_log" => Func::wrap(store, system::log),
        "proxy_get_log_level" => Func::wrap(store, system::get_log_level),
        "proxy_get_current_time_nanoseconds" => Func::wrap(store, system::get_time),
        "proxy_define_metric" => Func::wrap(store, system::define_metric),
        "proxy_increment_metric" => Func::wrap(store, system::increment_metric),
        "proxy_record_metric" => Func::wrap(store, system::record_metric),
        "proxy_get_metric" => Func::wrap(store, system::get_metric),
        "clock_time_get" => Func::wrap(store, |guest: Guest<'_>, _id: u32, _precision: u64, at: u32| {
            system::get_time(guest, at)
        }),
        "random_get" => Func::wrap(store, system::random_get),
        "fd_write" => Func::wrap(store, system::fd_write),
        "environ_sizes_get" | "args_sizes_get" => Func::wrap(store, system::zero_sizes),
        "environ_get" | "args_get" => Func::wrap(store, |_: u32, _: u32| OK),
        name => {
            let signature = import
                .ty()
                .func()
                .ok_or_else(|| Error::new(format!("it imports `{name:.80}`, which is no function")))?;
            let message = format!("it calls `{name:.80}`, which Atoll does not support");
            Func::new(store, signature.clone(), move |_, _, _| Err(Error::new(message.clone())))
        }
    };
    Ok(function.into())
}
