@_exported import FleetHTTP

/// # FleetWeb
///
/// The host of `gaia web`. It has the listener, the connections to the servers, and the checks of each request. Except for
/// `/health`, `/healthz` and `/openapi.json`, it serves what the features give it, each as a ``WebPart``.
///
/// ```
///  client ─▶ HTTPService ─▶ Responder ─┬─▶ Pages
///                                      └─▶ RouteTable ─▶ RouteGroup ─▶ Route ─▶ a response, or a Problem
///                              │                                      grant, query, body
///                              └─▶ Authenticator ─▶ Caller
/// ```
///
/// `/openapi.json` is generated from the routes, and from the ``RouteDescription`` of each.
enum FleetWebOverview {}
