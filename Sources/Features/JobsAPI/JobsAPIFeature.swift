import FleetHost
import FleetOperations
import FleetWeb

/// Jobs and schedules over HTTP.
package struct JobsAPIFeature: Feature {
    package let name = "jobs-api"
    package let grants = [ForgetPerson.grant]

    package init() {}

    package func web(_ context: WebContext) throws -> (any WebPart)? { try JobAPI(context) }
}
