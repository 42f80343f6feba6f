import Synchronization

/// The defaults of one type, read once.
struct MemberDefaults: Sendable {
    private(set) var values: [String: RawJSON] = [:]
    private var typeName = ""
    private var flaw: InvalidParameters?

    private static let known = Mutex<[ObjectIdentifier: MemberDefaults]>([:])

    /// - Parameter owner: the type that the coder has called.
    static func of(_ owner: (any Any.Type)?) -> MemberDefaults {
        guard let type = owner as? any DecodableWithDefaults.Type else { return MemberDefaults() }
        let id = ObjectIdentifier(type)
        if let defaults = known.withLock({ $0[id] }) { return defaults }
        var defaults = MemberDefaults()
        defaults.typeName = "\(type)"
        do {
            for (name, value) in try type.defaultMembers() { defaults.values[name] = value }
        } catch {
            defaults.flaw = error
        }
        known.withLock { [defaults] in $0[id] = defaults }
        return defaults
    }

    /// Nil if the member has no default.
    func value<Value: Decodable>(of name: String, as type: Value.Type) throws(InvalidParameters) -> Value? {
        if let flaw { throw flaw }
        guard let json = values[name] else { return nil }
        do { return .some(try PayloadCoding.decode(default: json, as: type)) } catch {
            throw InvalidParameters("\(typeName).defaults has a value for '\(name)' that is not a valid \(type)")
        }
    }
}

extension JobParameters {
    /// The schema, whose objects refuse other members unless they declare otherwise. It has a flaw for each member that it requires
    /// although a payload can leave it out.
    static var checkedSchema: JSONSchema {
        var schema = schema.declaring(additional: false)
        // `try?`: the inference reports defaults that cannot be read.
        for (name, _) in (try? defaultMembers()) ?? [] where schema.requiredNames.contains(name) {
            schema.flaws.append("\(Self.self).defaults has '\(name)', so its schema must not require that member")
        }
        return schema
    }
}
