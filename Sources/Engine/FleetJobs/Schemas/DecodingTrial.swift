/// One decoding of a type from made-up data. It notes what the type's `init(from:)` asks for.
final class DecodingTrial {
    enum Part: Equatable {
        /// The value itself: a single value, a list or an object.
        case whole
        case member(String)
    }

    struct Read {
        let part: Part
        let schema: JSONSchema
        /// Nil for a container.
        var type: (any Decodable.Type)?
    }

    private let inference: SchemaInference
    /// Chooses among the made-up values. Optional members are absent only in variant 0.
    private let variant: Int
    /// The value of each string.
    private let text: String
    /// The value of each integer, if it is not left to the variant.
    private let number: Int?
    /// Reading this part fails.
    private let wrong: Part?

    private(set) var reads: [Read] = []
    private(set) var value: Any?
    /// Whether the error is that of the `init(from:)` that each `RawRepresentable` gets.
    private(set) var isRefusedByStandardLibrary = false
    /// The `CodingKeys` with which the type has read its object.
    private(set) var keyTypes: [any CodingKey.Type] = []
    var isKeyed: Bool { !keyTypes.isEmpty }
    /// How many variants it takes to give each member each of its values.
    private(set) var choices = 0
    /// Whether the type has gone on after it could not read the wrong part.
    private(set) var hasGoneOn = false
    private var hasFailed = false
    /// The members of which the type has asked whether they are there.
    private var optional: Set<String> = []
    /// The members of which it has asked whether they are null.
    private var nullable: Set<String> = []
    private var hasListedKeys = false
    private var nestings = 0

    /// A type can recurse through nested containers. From this depth on they are empty, so that it comes to an end with a value.
    private static let emptyDepth = 4
    /// For a type that goes on anyway.
    private static let depthMax = 16, nestingsMax = 2_000

    init(inference: SchemaInference, variant: Int, text: String, number: Int?, wrong: Part?) {
        (self.inference, self.variant, self.text, self.number, self.wrong) = (inference, variant, text, number, wrong)
    }

    func decode(_ type: any Decodable.Type) {
        do { value = try type.init(from: Source(trial: self, depth: 0)) } catch {
            // A type can refuse made-up data. What it has read until then still counts.
            if case DecodingError.dataCorrupted(let context) = error {
                isRefusedByStandardLibrary = context.debugDescription.hasPrefix(
                    "Cannot initialize \(type) from invalid")
            }
        }
        if hasFailed, value != nil { hasGoneOn = true }
    }

    /// Whether the type has read a member without asking whether it is there.
    func insistsOn(_ name: String) -> Bool { !optional.contains(name) && reads.contains { $0.part == .member(name) } }

    /// The members that each payload must have, as far as this trial shows.
    ///
    /// An `init(from:)` can read a member only for some values of another, which no trial may have. Such a member usually goes into
    /// an optional or an enum. So a member counts only if the value has a stored property of exactly its type. Without a value, only
    /// the first member counts, because it depends on no other.
    var neededMembers: Set<String> {
        if hasListedKeys { return [] }
        var mirror = Mirror(reflecting: value ?? ())
        // A type can pass its decoder on to its only property, as a property wrapper does.
        while mirror.displayStyle == .struct, mirror.children.count == 1, let only = mirror.children.first?.value,
            Mirror(reflecting: only).displayStyle == .struct,
            !reads.contains(where: { $0.type == Swift.type(of: only) })
        {
            mirror = Mirror(reflecting: only)
        }
        var properties = sequence(first: mirror, next: \.superclassMirror)
            .flatMap(\.children).map { (name: $0.label ?? "", type: Swift.type(of: $0.value)) }
        var needed: Set<String> = []
        for read in reads {
            guard case .member(let name) = read.part, !optional.contains(name), let type = read.type else { continue }
            // `CodingKeys` can rename a member. But a property with the name of another member belongs to that one.
            let property = properties.firstIndex { candidate in
                candidate.type == type
                    && (candidate.name == name || !reads.contains { $0.part == .member(candidate.name) })
            }
            if let property { properties.remove(at: property) }
            if property != nil || value == nil && read.part == reads.first(where: { $0.part != .whole })?.part {
                needed.insert(name)
            }
        }
        return needed
    }

    private func note(_ read: Read) throws {
        if hasFailed { hasGoneOn = true }
        reads.append(read)
        guard read.part == wrong else { return }
        hasFailed = true
        throw DecodingError.typeMismatch(read.type ?? Any.self, .init(codingPath: [], debugDescription: "a trial"))
    }

    /// - Parameter part: nil in a nested container, whose content is not described.
    private func read<Value: Decodable>(_ type: Value.Type, as part: Part?) throws -> Value {
        let found = inference.finding(of: type)
        if let part {
            var schema = found.schema
            if case .member(let name) = part, nullable.contains(name), !optional.contains(name) { schema = .any() }
            try note(Read(part: part, schema: schema, type: type))
        }
        if type == String.self, let text = text as? Value { return text }
        if let number, let value = (type as? any FixedWidthInteger.Type)?.init(exactly: number) as? Value {
            return value
        }
        choices = max(choices, found.values.count)
        guard !found.values.isEmpty, let value = found.values[variant % found.values.count] as? Value else {
            throw DecodingError.dataCorrupted(.init(codingPath: [], debugDescription: "there is no made-up \(type)"))
        }
        return value
    }

    private func source(below depth: Int) throws -> Source {
        nestings += 1
        guard depth < Self.depthMax, nestings <= Self.nestingsMax else {
            throw DecodingError.dataCorrupted(.init(codingPath: [], debugDescription: "the made-up data has ended"))
        }
        return Source(trial: self, depth: depth + 1)
    }

    private struct Source: Decoder, SingleValueDecodingContainer {
        let trial: DecodingTrial
        let depth: Int

        var isNested: Bool { depth > 0 }
        var codingPath: [any CodingKey] { [] }
        var userInfo: [CodingUserInfoKey: Any] { [:] }

        func singleValueContainer() -> any SingleValueDecodingContainer { self }

        func decodeNil() -> Bool {
            if !isNested { trial.reads.append(Read(part: .whole, schema: .any())) }
            return false
        }

        func decode<Value: Decodable>(_ type: Value.Type) throws -> Value {
            try trial.read(type, as: isNested ? nil : .whole)
        }

        func unkeyedContainer() throws -> any UnkeyedDecodingContainer {
            if !isNested { try trial.note(Read(part: .whole, schema: .array(of: .any()))) }
            return Elements(trial: trial, depth: depth)
        }

        func container<Key: CodingKey>(keyedBy _: Key.Type) throws -> KeyedDecodingContainer<Key> {
            if !isNested {
                trial.keyTypes.append(Key.self)
                try trial.note(Read(part: .whole, schema: JSONSchema(type: "object", nil)))
            }
            return KeyedDecodingContainer(Members(trial: trial, depth: depth))
        }
    }

    private struct Members<Key: CodingKey>: KeyedDecodingContainerProtocol {
        let trial: DecodingTrial
        let depth: Int

        var isNested: Bool { depth > 0 }
        var codingPath: [any CodingKey] { [] }

        /// An enum with associated values wants exactly one key: the name of a case.
        var allKeys: [Key] {
            if !isNested { trial.hasListedKeys = true }
            let keys = PlainEnum.cases(of: Key.self)
            trial.choices = max(trial.choices, keys.count)
            return keys.isEmpty || depth >= DecodingTrial.emptyDepth ? [] : [keys[trial.variant % keys.count]]
        }

        func contains(_ key: Key) -> Bool {
            if !isNested { trial.optional.insert(key.stringValue) }
            return trial.variant > 0 && depth < DecodingTrial.emptyDepth
        }

        func decodeNil(forKey key: Key) -> Bool {
            if !isNested { trial.nullable.insert(key.stringValue) }
            return false
        }

        func decode<Value: Decodable>(_ type: Value.Type, forKey key: Key) throws -> Value {
            try trial.read(type, as: isNested ? nil : .member(key.stringValue))
        }

        func decodeIfPresent<Value: Decodable>(_ type: Value.Type, forKey key: Key) throws -> Value? {
            let (isPresent, found) = (contains(key), trial.inference.finding(of: type))
            if isPresent, !found.values.isEmpty { return try decode(type, forKey: key) }
            if !isNested { try trial.note(Read(part: .member(key.stringValue), schema: found.schema, type: type)) }
            return nil
        }

        private func nested(_ name: String) throws -> Source {
            if !isNested { try trial.note(Read(part: .member(name), schema: .any())) }
            return try trial.source(below: depth)
        }

        func nestedContainer<Inner>(keyedBy keys: Inner.Type, forKey key: Key) throws -> KeyedDecodingContainer<Inner> {
            try nested(key.stringValue).container(keyedBy: keys)
        }
        func nestedUnkeyedContainer(forKey key: Key) throws -> any UnkeyedDecodingContainer {
            try nested(key.stringValue).unkeyedContainer()
        }
        func superDecoder() throws -> any Decoder { try nested("super") }
        func superDecoder(forKey key: Key) throws -> any Decoder { try nested(key.stringValue) }
    }

    /// A type that loops over it gets two elements, which a range needs. A type that reads a fixed number of elements gets them all.
    private struct Elements: UnkeyedDecodingContainer {
        let trial: DecodingTrial
        let depth: Int
        var currentIndex = 0

        var codingPath: [any CodingKey] { [] }
        var count: Int? { nil }
        var isAtEnd: Bool { currentIndex >= 2 || depth >= DecodingTrial.emptyDepth }

        private mutating func next() throws -> Source {
            currentIndex += 1
            // A type can also read until it gets an error.
            guard currentIndex <= 64 else {
                throw DecodingError.dataCorrupted(.init(codingPath: [], debugDescription: "the list has ended"))
            }
            return try trial.source(below: depth)
        }

        mutating func decodeNil() throws -> Bool { try next().decodeNil() }
        mutating func decode<Value: Decodable>(_ type: Value.Type) throws -> Value { try next().decode(type) }
        mutating func nestedContainer<Inner>(keyedBy keys: Inner.Type) throws -> KeyedDecodingContainer<Inner> {
            try next().container(keyedBy: keys)
        }
        mutating func nestedUnkeyedContainer() throws -> any UnkeyedDecodingContainer { try next().unkeyedContainer() }
        mutating func superDecoder() throws -> any Decoder { try next() }
    }
}

/// Lists the cases of an enum without associated values, also if it is not `CaseIterable`.
///
/// Without a value of such a member, the decoding of its struct would stop there, and all later members would be unknown.
///
/// Swift's ABI stores such an enum in one byte. It numbers the cases from 0, and an optional uses the next number for nil.
enum PlainEnum {
    /// Empty for all other types, for an enum with more than 255 cases, and for one with a single case and no raw value.
    static func cases<Value>(of type: Value.Type) -> [Value] {
        guard _isPOD(type), MemoryLayout<Value>.size <= 1, MemoryLayout<Value?>.size == 1,
            !(type is any CustomReflectable.Type)
        else { return [] }
        // An enum without cases has no size either, and a value of it would crash. One with raw values always has a case.
        guard MemoryLayout<Value>.size == 1 || type is any RawRepresentable.Type else { return [] }
        func value(_ number: UInt8) -> Value { withUnsafeBytes(of: number) { $0.load(as: type) } }
        // Cases with associated values come first, so the first case shows whether there are any.
        let first = Mirror(reflecting: value(0))
        guard first.displayStyle == .enum, first.children.isEmpty else { return [] }
        let count = MemoryLayout<Value>.size == 0 ? 1 : withUnsafeBytes(of: Value?.none) { $0[0] }
        return (0..<count).map(value)
    }
}
