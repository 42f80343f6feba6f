/// # FleetHTTP
///
/// What a process needs to serve its health and metrics: a ``Listener`` with limits, a ``BearerToken``, and ``AdminService``. Users
/// compile it into their workers, so it must stay small. `gaia web` is in FleetWeb.
enum FleetHTTPOverview {}
