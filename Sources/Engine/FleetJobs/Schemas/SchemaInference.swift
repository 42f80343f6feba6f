import FoundationEssentials

extension JSONSchema {
    /// The schema of a `Codable` type. It follows the type, so `gaia types check` sees every change of it.
    ///
    /// ```swift
    /// static let schema = JSONSchema.inferred(from: Self.self)
    /// static let outputSchema = JSONSchema.inferred(from: Output.self)
    /// ```
    ///
    /// It decodes one value from made-up data, and notes what the type asks for. So it fits types whose `Codable` code the compiler
    /// wrote. Write the schema yourself if a type accepts several forms, or if you want limits and descriptions in it.
    ///
    /// - Precondition: each enum has raw values and is `CaseIterable`, and no `init(from:)` rejects zeros or empty strings.
    public static func inferred(from type: any Decodable.Type) -> JSONSchema {
        do { return try infer(type) } catch {
            // This depends only on the type, so it happens at the first start or test. A wrong schema would hide changes.
            fatalError(
                "cannot infer the JSON Schema of \(type): \(error). Give enums raw values and make them CaseIterable, "
                    + "or write the schema yourself.")
        }
    }

    package static func infer(_ type: any Decodable.Type) throws -> JSONSchema {
        try Probe(codingPath: [], enclosing: []).schema(of: type)
    }
}

/// A decoder for one value. It makes up what it is asked for, and keeps the schema of it.
private final class Probe: Decoder, SingleValueDecodingContainer {
    struct Unsupported: Error, CustomStringConvertible {
        let description: String
    }

    let codingPath: [any CodingKey]
    /// The types whose decoding has led to this value.
    private let enclosing: [any Decodable.Type]
    private var schema = JSONSchema.any()

    init(codingPath: [any CodingKey], enclosing: [any Decodable.Type]) {
        (self.codingPath, self.enclosing) = (codingPath, enclosing)
    }

    var userInfo: [CodingUserInfoKey: Any] { [:] }

    /// A type that contains itself allows any value there.
    func schema(of type: any Decodable.Type) throws -> JSONSchema {
        if enclosing.contains(where: { $0 == type }) { return .any() }
        return try read(type).schema
    }

    private func read(_ type: any Decodable.Type) throws -> (schema: JSONSchema, value: Any) {
        switch type {
        case is String.Type: return (.string(), "")
        case is Bool.Type: return (.boolean(), false)
        case let type as any BinaryInteger.Type: return (.integer(), type.zero)
        case let type as any SignedNumeric.Type: return (.number(), type.zero)
        case is Date.Type: return (.time(), Date.distantPast)
        case is Data.Type: return (.string(), Data())
        case is URL.Type: return (.string(format: "uri"), URL(filePath: "/"))
        case is UUID.Type: return (.string(format: "uuid"), UUID())
        case is RawJSON.Type: return (.any(), RawJSON(unchecked: "null"))
        case let type as any Holder.Type: return (try type.schema(using: self), type.empty)
        case let type as any (CaseIterable & RawRepresentable).Type:
            if let found = type.schemaAndFirstCase { return found }
        default: break
        }
        let probe = Probe(codingPath: codingPath, enclosing: enclosing + [type])
        do {
            let value = try type.init(from: probe)
            return (probe.schema, value)
        } catch  where !(error is Unsupported) {
            throw unsupported("\(type) does not accept made-up data")
        }
    }

    private func unsupported(_ why: String) -> Unsupported {
        let path = codingPath.map(\.stringValue).joined(separator: ".")
        return Unsupported(description: path.isEmpty ? why : "at '\(path)', \(why)")
    }

    func singleValueContainer() -> any SingleValueDecodingContainer { self }

    func decodeNil() -> Bool { false }

    func decode<Value: Decodable>(_ type: Value.Type) throws -> Value {
        let found = try read(type)
        guard let value = found.value as? Value else { throw unsupported("there is no made-up value for \(type)") }
        schema = found.schema
        return value
    }

    func unkeyedContainer() throws -> any UnkeyedDecodingContainer { throw unsupported("a type reads its own list") }

    func container<Key: CodingKey>(keyedBy _: Key.Type) -> KeyedDecodingContainer<Key> {
        if schema == .any() { schema = .object([:]) }
        return KeyedDecodingContainer(Members(probe: self))
    }

    /// A member is optional if the type first asks whether it is there.
    private func add(_ key: any CodingKey, _ member: JSONSchema) {
        guard var members = schema.properties else { return }
        let isOptional = members.updateValue(member, forKey: key.stringValue) != nil
        schema = .object(members, required: schema.requiredNames + (isOptional ? [] : [key.stringValue]))
    }

    private func addOptional(_ key: any CodingKey) {
        guard let members = schema.properties else { return }
        schema = .object(
            members.merging([key.stringValue: .any()]) { known, _ in known }, required: schema.requiredNames)
    }

    private struct Members<Key: CodingKey>: KeyedDecodingContainerProtocol {
        let probe: Probe

        var codingPath: [any CodingKey] { probe.codingPath }
        var allKeys: [Key] { [] }

        private func member(_ key: Key) -> Probe { Probe(codingPath: codingPath + [key], enclosing: probe.enclosing) }

        func contains(_ key: Key) -> Bool {
            probe.addOptional(key)
            return true
        }

        func decodeNil(forKey _: Key) -> Bool { false }

        func decode<Value: Decodable>(_ type: Value.Type, forKey key: Key) throws -> Value {
            let member = member(key)
            let value = try member.decode(type)
            probe.add(key, member.schema)
            return value
        }

        func decodeIfPresent<Value: Decodable>(_ type: Value.Type, forKey key: Key) throws -> Value? {
            probe.addOptional(key)
            probe.add(key, try member(key).schema(of: type))
            return nil
        }

        private var nested: Unsupported { probe.unsupported("a type reads a nested container itself") }

        func nestedContainer<Inner>(keyedBy _: Inner.Type, forKey _: Key) throws -> KeyedDecodingContainer<Inner> {
            throw nested
        }
        func nestedUnkeyedContainer(forKey _: Key) throws -> any UnkeyedDecodingContainer { throw nested }
        func superDecoder() throws -> any Decoder { throw nested }
        func superDecoder(forKey _: Key) throws -> any Decoder { throw nested }
    }
}

/// A type that holds other values, but can be empty.
private protocol Holder {
    static var empty: Self { get }
    static func schema(using probe: Probe) throws -> JSONSchema
}

extension Array: Holder where Element: Decodable {
    fileprivate static var empty: Self { [] }
    fileprivate static func schema(using probe: Probe) throws -> JSONSchema {
        .array(of: try probe.schema(of: Element.self))
    }
}

extension Set: Holder where Element: Decodable {
    fileprivate static var empty: Self { [] }
    fileprivate static func schema(using probe: Probe) throws -> JSONSchema { try [Element].schema(using: probe) }
}

extension Dictionary: Holder where Value: Decodable {
    fileprivate static var empty: Self { [:] }
    fileprivate static func schema(using probe: Probe) throws -> JSONSchema {
        // With other keys, Swift writes a list of keys and values in turn.
        let isObject = Key.self == String.self || Key.self == Int.self || Key.self is any CodingKeyRepresentable.Type
        return isObject ? .map(of: try probe.schema(of: Value.self)) : .array(of: .any())
    }
}

/// Only as an element of a collection, where it can be null. ``JSONSchema`` has no keyword for that.
extension Optional: Holder {
    fileprivate static var empty: Self { nil }
    fileprivate static func schema(using _: Probe) -> JSONSchema { .any() }
}

extension CaseIterable where Self: RawRepresentable {
    fileprivate static var schemaAndFirstCase: (schema: JSONSchema, value: Any)? {
        guard let first = allCases.first else { return nil }
        if RawValue.self is any BinaryInteger.Type { return (.integer(), first) }
        let names = allCases.compactMap { $0.rawValue as? String }
        return names.isEmpty ? nil : (.string(values: names), first)
    }
}
