import FleetModel
import FoundationEssentials
import NetworkClient

/// The parameters of `network.resolve.v1`.
package struct ResolveParameters: JobParameters {
    package static let type: JobType = "network.resolve.v1"
    package static let outputSchema = JSONSchema.inferred(from: ResolveOutput.self)

    /// An absolute name. For PTR records it can also be an address.
    package var name: String
    /// The record types to look up; A and AAAA when absent.
    package var types: [String]?
    /// Whether to ignore the cached answer, and replace it; false when absent.
    package var fresh: Bool?

    package static let typesDefault: [DNSRecordType] = [.a, .aaaa]
    static let typesMax = DNSRecordType.allCases.count

    package static let schema = JSONSchema.object(
        [
            "name": .string(description: "an absolute name; for PTR records also an address", lengthMax: 254),
            "types": .array(
                of: .string(values: DNSRecordType.allCases.map(\.rawValue)),
                description: "record types to look up; A and AAAA when absent"),
            "fresh": .boolean(description: "ignore the cached answer; false when absent"),
        ], required: ["name"], additional: false)

    package init(name: String, types: [String]? = nil, fresh: Bool? = nil) {
        self.name = name
        self.types = types
        self.fresh = fresh
    }

    package func validate() throws(InvalidParameters) { _ = try questions() }

    func questions() throws(InvalidParameters) -> [DNSQuestion] {
        var questions: [DNSQuestion] = []
        for type in try recordTypes() {
            do throws(NetworkError) {
                if type == .ptr, let address = Endpoint(address: name, port: 0) {
                    questions.append(DNSQuestion(DNSName(reverseOf: address), .ptr))
                } else {
                    questions.append(DNSQuestion(try DNSName(name), type))
                }
            } catch {
                throw InvalidParameters("'name' is not valid: \(error.message)")
            }
        }
        return questions
    }

    private func recordTypes() throws(InvalidParameters) -> [DNSRecordType] {
        guard let types else { return Self.typesDefault }
        guard !types.isEmpty, Set(types).count == types.count else {
            throw InvalidParameters("'types' must have at least one type, and none twice")
        }
        var found: [DNSRecordType] = []
        for type in types {
            guard let known = DNSRecordType(rawValue: type) else {
                let all = DNSRecordType.allCases.map(\.rawValue).joined(separator: ", ")
                throw InvalidParameters("'types' has '\(type.prefix(20))', which is not supported; use \(all)")
            }
            found.append(known)
        }
        return found
    }
}

/// The output of `network.resolve.v1`.
package struct ResolveOutput: Codable, Sendable {
    package struct Record: Codable, Sendable {
        /// The record's own name: the requested one, or one that an alias points to.
        package let name: String
        package let type: String
        /// The TTL that the server sent.
        package let ttlSeconds: Int
        /// In the format of zone files.
        package let value: String
        /// For a TXT record that is not UTF-8: its bytes in Base64. `value` then has U+FFFD in place of invalid bytes.
        package let valueBase64: String?

        enum CodingKeys: String, CodingKey {
            case name, type, value
            case valueBase64 = "value_base64"
            case ttlSeconds = "ttl_s"
        }
    }

    package struct Answer: Codable, Sendable {
        package let type: String
        /// `found`; `no_data`: the name has no record of this type; `no_name`: the name does not exist.
        package let status: String
        /// First the aliases, then the requested records.
        package let records: [Record]
        /// The name that the last alias points to.
        package let canonicalName: String
        /// Whether the answer came from the cache.
        package let cached: Bool
        /// How much longer the answer stays in the cache; 0 if it is not cached.
        package let remainingSeconds: Int

        enum CodingKeys: String, CodingKey {
            case type, status, records, cached
            case canonicalName = "canonical_name"
            case remainingSeconds = "remaining_ttl_s"
        }

        init(_ resolution: Resolution) {
            let answer = resolution.answer
            type = resolution.question.type.rawValue
            status =
                switch answer.status {
                case .found: "found"
                case .noData: "no_data"
                case .noName: "no_name"
                }
            records = (answer.aliases + answer.records).map {
                Record(
                    name: "\($0.name)", type: $0.type.rawValue, ttlSeconds: Int($0.ttl), value: $0.text,
                    valueBase64: $0.bytes.map { Data($0).base64EncodedString() })
            }
            canonicalName = "\(answer.canonicalName(of: resolution.question))"
            cached = resolution.source == .cache
            remainingSeconds = Int(resolution.remaining.components.seconds)
        }
    }

    package let name: String
    package let answers: [Answer]
    package let durationMilliseconds: Int64

    enum CodingKeys: String, CodingKey {
        case name, answers
        case durationMilliseconds = "duration_ms"
    }
}

extension NetworkSubsystem {
    var resolve: JobDefinition {
        JobDefinition(
            ResolveParameters.self, summary: "looks up DNS records; answers are cached for their TTL",
            timeout: .seconds(60)
        ) { [resolver, metrics] (parameters: ResolveParameters, _: JobContext) -> ResolveOutput in
            let begin = ContinuousClock.now
            var answers: [ResolveOutput.Answer] = []
            do {
                for question in try parameters.questions() {
                    answers.append(
                        ResolveOutput.Answer(try await resolver.resolve(question, fresh: parameters.fresh ?? false)))
                }
            } catch let error as NetworkError {
                throw JobFailure(error)
            }
            metrics.recordCacheSize(resolver.cached)
            return ResolveOutput(
                name: parameters.name, answers: answers,
                durationMilliseconds: (ContinuousClock.now - begin).milliseconds)
        }
    }
}
