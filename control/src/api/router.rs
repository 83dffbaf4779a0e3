//! Lists every route of the API with the minimum role that it needs. No other place does.
//!
//! A route only names its handler. Path, method and parameters come from the handler's own description
//! (`#[utoipa::path(…)]`). This way no route lacks a role or is missing in the document, and no handler takes a query
//! parameter that the document does not list.

#[cfg(test)]
mod generated;
pub(super) mod openapi;

use super::access::{api_tokens, audit, ci, members, orgs, quotas, sessions};
use super::apps::{
    self, backup_downloads, backups, builds, bundles, canaries, deploys, jobs, lists, recovery_windows,
    redeploys, retained_data, secrets, sources, status, streams, undeployed, variables, volume_moves,
    volumes,
};
use super::edge::{addresses, cache, dns, domains, explain, protection, purges};
use super::observe::{alerts, doctor, endpoints, events, history, logs, requests, top, traffic, usage};
use super::operation::{Operation, RequiredRole};
use super::platform::{ca, drains, gossip, join_tokens, nodes, rebalance, recovery, settings, sites};
use super::{Api, auth, policy};
use axum::Router;
use axum::handler::Handler;
use axum::middleware::from_fn_with_state;
use axum::routing::{MethodFilter, MethodRouter, on};
use openapi::{Document, OperationDescription};
use serde_json::Value;
use std::sync::Arc;
use utoipa::OpenApi;

macro_rules! table {
    ($($least:ident { $($module:ident :: $handler:ident),+ $(,)? })+) => {
        fn collect() -> Table {
            let mut table = Table::new();
            $($({
                #[derive(OpenApi)]
                #[openapi(paths($module::$handler))]
                struct One;
                let name = concat!(stringify!($module), "_", stringify!($handler));
                table.add(name, RequiredRole::$least, One::openapi(), $module::$handler);
            })+)+
            table
        }
    };
}

table! {
    Anyone {
        openapi::show,
        ci::exchange,
        sessions::methods, sessions::authorize, sessions::authorize_device,
        sessions::create, sessions::refresh, sessions::revoke,
    }
    Read {
        orgs::whoami, ca::roots,
        apps::list, apps::show, undeployed::list, undeployed::show, sources::show,
        deploys::list, deploys::show, deploys::events,
        status::app, status::ready,
        lists::services, lists::revisions, lists::instances,
        domains::list, domains::show, domains::check, domains::routes,
        dns::list, dns::show, dns::check,
        doctor::apps,
        logs::read, top::read, history::show, events::list,
        traffic::show, endpoints::list, endpoints::openapi, requests::show, requests::diagnose,
        policy::suggest,
        usage::list,
        purges::show,
        canaries::list, secrets::list, secrets::list_of_app,
        jobs::list, jobs::show, volumes::list, backups::list, recovery_windows::list, retained_data::list,
        cache::stats, cache::explain, explain::request,
        addresses::list, addresses::show, protection::show, quotas::show,
    }
    Deploy {
        apps::deploy, apps::remove, undeployed::remove, sources::set, sources::sync, sources::remove,
        bundles::offer, bundles::show, bundles::upload, bundles::upload_batch, builds::create,
        redeploys::rollback, redeploys::scale, redeploys::restart, redeploys::cancel, canaries::order,
        domains::put, domains::remove, domains::put_at_site, domains::remove_at_site,
        dns::add, dns::remove, dns::set, dns::unset,
        purges::create,
        addresses::edit, addresses::remove,
        secrets::set, secrets::import, secrets::remove,
        secrets::set_of_app, secrets::import_of_app, secrets::remove_of_app, variables::edit,
        jobs::create, jobs::stop, volumes::remove, volumes::make_used,
        volume_moves::create, volume_moves::cancel,
        backups::create, backups::verify, backups::restore, backups::remove, backup_downloads::download,
        retained_data::download, streams::open,
    }
    Admin {
        api_tokens::list, api_tokens::create, api_tokens::remove,
        audit::list,
        ci::list, ci::trust, ci::distrust,
        members::list, members::invite, members::remove, members::unblock,
    }
    Operator {
        orgs::list, orgs::create, orgs::remove, orgs::suspend, orgs::resume, quotas::set,
        nodes::list, nodes::remove, sites::list,
        drains::list, drains::node_on, drains::node_off, drains::region_on, drains::region_off,
        volume_moves::create_for_drain, rebalance::show, rebalance::start, rebalance::cancel,
        join_tokens::list, join_tokens::create, join_tokens::remove,
        ca::status, ca::check, ca::rotate_intermediate, ca::rotate_root, ca::revoke,
        status::held, status::confirm_held,
        gossip::status, gossip::stage, gossip::confirm,
        doctor::platform, alerts::list, alerts::test,
        settings::show, settings::update,
        recovery::backups, recovery::back_up, recovery::show, recovery::resume,
    }
}

struct Table {
    document: Document,
    routes: Vec<(Arc<Operation>, MethodRouter<Api>)>,
}

impl Table {
    fn new() -> Self {
        Self { document: Document::new(), routes: Vec::new() }
    }

    fn add<H, T>(&mut self, name: &str, least: RequiredRole, described: utoipa::openapi::OpenApi, handler: H)
    where
        H: Handler<T, Api>,
        T: 'static,
    {
        let OperationDescription { method, path, query } = self.document.add(name, least, described);
        let filter = MethodFilter::try_from(method.clone()).expect("it is a method that routers know");
        self.routes.push((Arc::new(Operation { least, method, template: path, query }), on(filter, handler)));
    }
}

/// Builds the router, with the guard before every handler.
pub(super) fn router(api: &Api) -> Router<Api> {
    collect().routes.into_iter().fold(Router::new(), |router, (operation, handler)| {
        let path = operation.template.clone();
        let guard = from_fn_with_state((api.clone(), operation), auth::guard);
        router.route(&path, handler.route_layer(guard))
    })
}

/// Builds the OpenAPI document.
pub(super) fn document() -> Value {
    collect().document.into_json()
}

#[cfg(test)]
pub(super) fn operations() -> Vec<Arc<Operation>> {
    collect().routes.into_iter().map(|(operation, _)| operation).collect()
}
