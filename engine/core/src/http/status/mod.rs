//! The endpoints that the server offers over HTTP on `metrics-port`.
//!
//! That port needs no password, so an endpoint shows no keys, values, command arguments or client addresses. It shows the
//! names of indexes only with `metrics-max-names`.
//! Cost: an endpoint only reads counters and never iterates over keys or clients, so it takes less than a millisecond
//! for a dataset of any size.

mod metrics;
mod overview;

use super::endpoint::{Content, HttpEndpoint};
use crate::ctx::ServerCtx;
use crate::readiness;
use bytes::Bytes;
use dovetail_command::module::report::{Audience, Report};

const TEXT: &str = "text/plain; charset=utf-8";

/// The reports of the modules. HTTP clients have no user, so only the operator can allow names.
fn reports(ctx: &ServerCtx<'_>) -> Vec<Report> {
    let audience = Audience {
        items_max: ctx.config.network.metrics_max_names.into(),
        may_read: &|_| true,
    };
    ctx.modules.reports(ctx.keyspace, audience)
}

/// All endpoints served on `metrics-port`. The first four make up the status page.
pub const HTTP_ENDPOINTS: &[HttpEndpoint] = &[
    HttpEndpoint {
        path: "/",
        media_type: "text/html; charset=utf-8",
        make: |_| Content::Ok(Bytes::from_static(include_bytes!("page/index.html"))),
    },
    HttpEndpoint {
        path: "/page.css",
        media_type: "text/css; charset=utf-8",
        make: |_| Content::Ok(Bytes::from_static(include_bytes!("page/page.css"))),
    },
    HttpEndpoint {
        path: "/page.js",
        media_type: "text/javascript; charset=utf-8",
        make: |_| Content::Ok(Bytes::from_static(include_bytes!("page/page.js"))),
    },
    HttpEndpoint {
        path: "/overview.json",
        media_type: "application/json",
        make: |ctx| Content::Ok(overview::write(ctx).into()),
    },
    HttpEndpoint {
        path: "/metrics",
        media_type: "text/plain; version=0.0.4; charset=utf-8",
        make: |ctx| Content::Ok(metrics::write(ctx).into()),
    },
    HttpEndpoint {
        path: "/livez",
        media_type: TEXT,
        make: |_| Content::Ok(Bytes::from_static(b"ok\n")),
    },
    HttpEndpoint {
        path: "/readyz",
        media_type: TEXT,
        make: |ctx| match readiness::obstacle(ctx) {
            None => Content::Ok(Bytes::from_static(b"ready\n")),
            Some(obstacle) => Content::Unavailable(format!("{}\n", obstacle.word()).into()),
        },
    },
];
