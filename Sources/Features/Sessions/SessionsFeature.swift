import FleetHost
import FleetModel

/// AI coding sessions that take tasks.
package struct SessionsFeature: Feature {
    package let name = "sessions"
    package let requires = ["pull-workers"]
    package let jobTypes = [SessionTask.definition]

    package init() {}
}
