/// # FleetDuties
///
/// What you need to add work to a dispatcher: ``Duty``, ``DutyContext``, and the checks that each entrance makes. Capabilities import
/// this target and not FleetDispatcher, so a user's worker does not compile the dispatcher.
///
/// ```
///  capabilities ────DispatcherConfiguration.capabilities───┐
///                                                          ├──▶ Dispatcher ──▶ the leader runs each duty
///  FleetOperator, features ──DispatcherConfiguration.duties┘
/// ```
enum FleetDutiesOverview {}
