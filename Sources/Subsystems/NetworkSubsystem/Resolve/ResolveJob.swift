import CurlClient
import FleetModel
import Outbound

/// The parameters of `network.resolve.v1`.
package struct ResolveParameters: JobParameters, ReadingParameters {
    package typealias Output = ResolveOutput
    package static let type: JobType = "network.resolve.v1"
    package static let outputSchema = JSONSchema.inferred(from: Output.self)

    package var name: String
    /// Whether to ignore the cached answer, and replace it; false when absent.
    package var fresh: Bool?

    package static let schema = JSONSchema.object(
        [
            "name": .string(description: "a host name", lengthMax: 254),
            "fresh": .boolean(description: "ignore the cached answer; false when absent"),
        ], required: ["name"], additional: false)

    package func validate() throws(InvalidParameters) {
        let body = name.hasSuffix(".") ? name.dropLast() : name[...]
        guard body.allSatisfy({ $0.isASCII && ($0.isLetter || $0.isNumber || "-_.".contains($0)) }) else {
            throw InvalidParameters(
                "'name' can contain only letters a-z, digits, '-', '_' and '.'; write others in their 'xn--' form")
        }
        let labels = body.split(separator: ".", omittingEmptySubsequences: false)
        guard body.count <= 253, labels.allSatisfy({ (1...63).contains($0.count) }) else {
            throw InvalidParameters("'name' can have at most 253 characters, and each of its parts must have 1 to 63")
        }
    }
}

/// The output of `network.resolve.v1`.
package struct ResolveOutput: Codable, Sendable {
    package let name: String
    /// The most preferred comes first. Empty if the name does not exist or has no address.
    package let addresses: [String]
    /// Whether the answer came from the cache.
    package let cached: Bool
    package let durationMilliseconds: Int64

    enum CodingKeys: String, CodingKey {
        case name, addresses, cached
        case durationMilliseconds = "duration_ms"
    }
}

extension NetworkSubsystem {
    var resolve: JobDefinition {
        JobDefinition(
            ResolveParameters.self, summary: "asks the system for the addresses of a name; answers are cached",
            timeout: .seconds(60)
        ) { [resolver] (parameters: ResolveParameters, _: JobContext) -> ResolveOutput in
            let begin = ContinuousClock.now
            let answer: Resolver.Answer
            do {
                answer = try await resolver.resolve(parameters.name, fresh: parameters.fresh ?? false)
            } catch let error as CurlError {
                throw JobFailure(error)
            }
            return ResolveOutput(
                name: parameters.name, addresses: answer.addresses.map(\.description), cached: answer.isCached,
                durationMilliseconds: (ContinuousClock.now - begin).milliseconds)
        }
    }
}
