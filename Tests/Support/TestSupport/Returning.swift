import FleetModel

/// The job type `Base` with another output. With it, the handlers of several tests can share their parameters.
package struct Returning<Base: JobParameters, Output: Sendable>: JobParameters {
    package static var type: JobType { Base.type }
    package static var schema: JSONSchema { Base.schema }

    package let base: Base

    package init(from decoder: any Decoder) throws { base = try Base(from: decoder) }

    package func encode(to encoder: any Encoder) throws { try base.encode(to: encoder) }

    package func validate() throws(InvalidParameters) { try base.validate() }

    package var isRepeatable: Bool { base.isRepeatable }
}
