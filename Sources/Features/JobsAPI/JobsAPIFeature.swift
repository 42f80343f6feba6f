import FleetHost

/// Jobs and schedules over HTTP.
package struct JobsAPIFeature: Feature {
    package let name = "jobs-api"

    package init() {}
}
