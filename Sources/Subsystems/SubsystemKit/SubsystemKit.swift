/// # SubsystemKit
///
/// What several subsystems need alike: checks of parameters, metrics with labels, and the files that jobs read and write. The module
/// `Outbound` has what they need to call hosts.
package enum SubsystemKit {}
