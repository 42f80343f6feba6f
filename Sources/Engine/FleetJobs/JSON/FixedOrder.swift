import Synchronization

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Encodes a value so that equal values give the same text: the elements of each set are sorted, and arrays keep their order.
///
/// The order of a `Set` differs between processes, and even between two equal sets. So does that of a dictionary that Swift writes as
/// a list of keys and values. The same job would then look like another one with the same key, which is a conflict.
///
/// An encoder cannot tell a set from an array, because both ask for a list. So this type puts itself between the encoder and each value.
struct FixedOrder<Value: Encodable>: Encodable {
    let value: Value
    let pass: OrderingPass

    func encode(to encoder: any Encoder) throws {
        if Value.self is any PlainValue.Type { return try encoder.write(value) }
        if Value.self is any OrderedCollection.Type, let collection = value as? any OrderedCollection {
            return try collection.encode(to: encoder, in: pass)
        }
        if let wrapped = try pass.wrappedValue(of: value) { return try encoder.write(wrapped, in: pass) }
        try value.encode(to: OrderingEncoder(base: encoder, pass: pass, owner: Value.self))
    }
}

/// One encoding of a document.
///
/// A property wrapper often calls `wrappedValue.encode(to: encoder)`. Its set then writes a list without passing through ``FixedOrder``.
/// So the first pass notes the types that write lists. If there are any, a second pass looks for the sets in them.
final class OrderingPass {
    private let snakeCase: Bool
    private var listWriters: Set<ObjectIdentifier> = []
    private var isSecond = false

    /// Whether a member that equals its default is left out.
    fileprivate let omitsDefaults: Bool
    private var hasOmitted = false

    /// How often a list is decoded to see whether its order changes. A set of two keeps its order about every second time.
    private static let copiesMax = 64

    private init(snakeCase: Bool, omitsDefaults: Bool = false) {
        (self.snakeCase, self.omitsDefaults) = (snakeCase, omitsDefaults)
    }

    /// The types of the documents that have had a list.
    private static let typesWithLists = Mutex<Set<ObjectIdentifier>>([])

    static func text<Value: Encodable>(of value: Value, snakeCase: Bool) throws -> String {
        // A pass takes a third more time. A text without a list has no set, so most types never need one.
        let type = ObjectIdentifier(Value.self)
        if !typesWithLists.withLock({ $0.contains(type) }) {
            let text = try PayloadCoding.text(of: value, snakeCase: snakeCase)
            guard text.utf8.contains(UInt8(ascii: "[")) else { return text }
            typesWithLists.withLock { _ = $0.insert(type) }
        }
        return try OrderingPass(snakeCase: snakeCase).document(of: value)
    }

    /// The text without the members that equal their defaults, and whether there were any.
    static func shortText(of value: some Encodable) throws -> (text: String, hasOmitted: Bool) {
        let pass = OrderingPass(snakeCase: false, omitsDefaults: true)
        return (try pass.document(of: value), pass.hasOmitted)
    }

    private func document(of value: some Encodable) throws -> String {
        let first = try text(of: value)
        if listWriters.isEmpty { return first }
        isSecond = true
        return try text(of: value)
    }

    /// Whether the member is left out, because it is written as its default is.
    fileprivate func omits<Value: Encodable>(_ value: Value, default json: RawJSON?) -> Bool {
        // The default is decoded first, because it can have another spelling, such as a set in another order.
        // `try?`: a worker does not start with a default that is not valid, and says why.
        guard let json, let type = Value.self as? any Decodable.Type,
            let standard = try? PayloadCoding.decode(default: json, as: type) as? Value,
            let text = try? PayloadCoding.encode(standard),
            // `try?`: the error comes again when the member is written, and then it names the member.
            let own = try? PayloadCoding.encode(value), ExactText(own) == ExactText(text)
        else { return false }
        hasOmitted = true
        return true
    }

    fileprivate func text(of value: some Encodable) throws -> String {
        try PayloadCoding.text(of: FixedOrder(value: value, pass: self), snakeCase: snakeCase)
    }

    fileprivate func noteList(of type: any Any.Type) { listWriters.insert(ObjectIdentifier(type)) }

    /// The stored set or dictionary that the value writes as its own list, if that is certain. It can take the value's place.
    ///
    /// Equal texts are no proof: an array, such as `tags.sorted(by: >)`, can have the order of a set by chance. In doubt the order stays.
    fileprivate func wrappedValue<Value: Encodable>(of value: Value) throws -> (any Encodable)? {
        guard isSecond, listWriters.contains(ObjectIdentifier(Value.self)) else { return nil }
        let whole = try PayloadCoding.text(of: value, snakeCase: snakeCase)
        let sources = sources(of: whole, in: value)
        guard let set = sources.first as? any UnorderedCollection, set.count > 1,
            sources.allSatisfy({ $0 is any UnorderedCollection }),
            let type = type(of: value) as? any Decodable.Type, hasRandomOrder(type, whole)
        else { return nil }
        return sources.first
    }

    /// The innermost stored properties that are written as `text`.
    private func sources(of text: String, in value: Any) -> [any Encodable] {
        let mirrors = sequence(first: Mirror(reflecting: value)) { $0.superclassMirror }
        // Only collections and structs, because a class can refer back to its owner.
        let properties = mirrors.flatMap(\.children).map(\.value).filter { !(type(of: $0) is AnyClass) }
        return properties.compactMap { $0 as? any Encodable }.flatMap { property -> [any Encodable] in
            // `try?`: a property that cannot be encoded is not the one that was written.
            guard (try? PayloadCoding.text(of: property, snakeCase: snakeCase)) == text else { return [] }
            let inner = property is any Collection ? [] : sources(of: text, in: property)
            return inner.isEmpty ? [property] : inner
        }
    }

    /// Whether values that are decoded from the same text write their lists in different orders. Then the order has no meaning.
    private func hasRandomOrder(_ type: any Decodable.Type, _ text: String) -> Bool {
        // The order of a set depends on its address, so the copies stay alive.
        var copies: [any Encodable] = []
        var orders: Set<String> = []
        while orders.count < 2, copies.count < Self.copiesMax {
            guard
                let copy = try? PayloadCoding.decode(type, from: Array(text.utf8), snakeCase: snakeCase)
                    as? any Encodable,
                let order = try? OrderingPass(snakeCase: snakeCase).text(of: copy)
            else { return false }
            copies.append(copy)
            orders.insert(order)
        }
        return orders.count > 1
    }

    /// A list of these texts, sorted by their keys: numbers by their value, and all else by its bytes.
    fileprivate func list(_ entries: [(key: String, text: String)]) -> RawJSON {
        let sorted = entries.map { (number: Double($0.key) ?? .infinity, key: $0.key.utf8, text: $0.text) }.sorted {
            $0.number == $1.number ? $0.key.lexicographicallyPrecedes($1.key) : $0.number < $1.number
        }
        return RawJSON(unchecked: "[" + sorted.map(\.text).joined(separator: ",") + "]")
    }
}

/// A value without a set or a type of the user in it. JSON coders get it as it is: they are faster then, and they treat some of these
/// types specially.
protocol PlainValue {}

extension String: PlainValue {}
extension Bool: PlainValue {}
extension Int: PlainValue {}
extension Int8: PlainValue {}
extension Int16: PlainValue {}
extension Int32: PlainValue {}
extension Int64: PlainValue {}
extension UInt: PlainValue {}
extension UInt8: PlainValue {}
extension UInt16: PlainValue {}
extension UInt32: PlainValue {}
extension UInt64: PlainValue {}
extension Int128: PlainValue {}
extension UInt128: PlainValue {}
extension Float: PlainValue {}
extension Double: PlainValue {}
extension Decimal: PlainValue {}
extension Date: PlainValue {}
extension Data: PlainValue {}
extension URL: PlainValue {}
extension RawJSON: PlainValue {}
extension Optional: PlainValue where Wrapped: PlainValue {}
extension Array: PlainValue where Element: PlainValue {}
extension Dictionary: PlainValue where Key == String, Value: PlainValue {}

/// A collection that can write itself in a fixed order.
private protocol OrderedCollection {
    func encode(to encoder: any Encoder, in pass: OrderingPass) throws
}

/// A collection whose order is chance.
private protocol UnorderedCollection { var count: Int { get } }

extension Set: UnorderedCollection {}
extension Dictionary: UnorderedCollection {}

extension Array: OrderedCollection where Element: Encodable {
    fileprivate func encode(to encoder: any Encoder, in pass: OrderingPass) throws {
        var list = encoder.unkeyedContainer()
        for element in self { try list.encode(FixedOrder(value: element, pass: pass)) }
    }
}

extension Set: OrderedCollection where Element: Encodable {
    fileprivate func encode(to encoder: any Encoder, in pass: OrderingPass) throws {
        try encoder.write(pass.list(map(pass.text).map { (key: $0, text: $0) }))
    }
}

extension Dictionary: OrderedCollection where Key: Encodable, Value: Encodable {
    fileprivate func encode(to encoder: any Encoder, in pass: OrderingPass) throws {
        if Key.self == String.self || Key.self == Int.self || Key.self is any CodingKeyRepresentable.Type {
            // This is an object, and the encoder sorts its members.
            return try encoder.write(mapValues { FixedOrder(value: $0, pass: pass) })
        }
        let entries = try map { key, value -> (key: String, text: String) in
            let key = try pass.text(of: key)
            return (key, try key + "," + pass.text(of: value))
        }
        try encoder.write(pass.list(entries))
    }
}

extension Encoder {
    fileprivate func write(_ value: some Encodable) throws {
        var container = singleValueContainer()
        try container.encode(value)
    }

    fileprivate func write(_ value: some Encodable, in pass: OrderingPass) throws {
        try FixedOrder(value: value, pass: pass).encode(to: self)
    }
}

private struct OrderingEncoder: Encoder, SingleValueEncodingContainer {
    let base: any Encoder
    let pass: OrderingPass
    /// The type that writes to it.
    var owner: (any Any.Type)?

    var codingPath: [any CodingKey] { base.codingPath }
    var userInfo: [CodingUserInfoKey: Any] { base.userInfo }

    func container<Key: CodingKey>(keyedBy keys: Key.Type) -> KeyedEncodingContainer<Key> {
        let defaults = pass.omitsDefaults ? MemberDefaults.of(owner).values : [:]
        return KeyedEncodingContainer(
            OrderingMembers(base: base.container(keyedBy: keys), pass: pass, defaults: defaults))
    }

    func unkeyedContainer() -> any UnkeyedEncodingContainer {
        if let owner { pass.noteList(of: owner) }
        return OrderingElements(base: base.unkeyedContainer(), pass: pass)
    }

    func singleValueContainer() -> any SingleValueEncodingContainer { self }

    func encodeNil() throws {
        var container = base.singleValueContainer()
        try container.encodeNil()
    }

    func encode(_ value: some Encodable) throws { try base.write(value, in: pass) }
}

private struct OrderingMembers<Key: CodingKey>: KeyedEncodingContainerProtocol {
    var base: KeyedEncodingContainer<Key>
    let pass: OrderingPass
    /// A member with this value is left out.
    var defaults: [String: RawJSON] = [:]

    var codingPath: [any CodingKey] { base.codingPath }

    private func omits(_ value: some Encodable, _ key: Key) -> Bool {
        !defaults.isEmpty && pass.omits(value, default: defaults[key.stringValue])
    }

    // The most common members take the short way.
    mutating func encodeNil(forKey key: Key) throws { try base.encodeNil(forKey: key) }
    mutating func encode(_ value: String, forKey key: Key) throws {
        if !omits(value, key) { try base.encode(value, forKey: key) }
    }
    mutating func encode(_ value: Bool, forKey key: Key) throws {
        if !omits(value, key) { try base.encode(value, forKey: key) }
    }
    mutating func encode(_ value: Int, forKey key: Key) throws {
        if !omits(value, key) { try base.encode(value, forKey: key) }
    }
    mutating func encode(_ value: Int64, forKey key: Key) throws {
        if !omits(value, key) { try base.encode(value, forKey: key) }
    }
    mutating func encode(_ value: Double, forKey key: Key) throws {
        if !omits(value, key) { try base.encode(value, forKey: key) }
    }

    mutating func encode<Value: Encodable>(_ value: Value, forKey key: Key) throws {
        if omits(value, key) { return }
        if Value.self is any PlainValue.Type { return try base.encode(value, forKey: key) }
        try base.encode(FixedOrder(value: value, pass: pass), forKey: key)
    }

    mutating func nestedContainer<Inner>(keyedBy keys: Inner.Type, forKey key: Key) -> KeyedEncodingContainer<Inner> {
        KeyedEncodingContainer(
            OrderingMembers<Inner>(base: base.nestedContainer(keyedBy: keys, forKey: key), pass: pass))
    }
    mutating func nestedUnkeyedContainer(forKey key: Key) -> any UnkeyedEncodingContainer {
        OrderingElements(base: base.nestedUnkeyedContainer(forKey: key), pass: pass)
    }
    mutating func superEncoder() -> any Encoder { OrderingEncoder(base: base.superEncoder(), pass: pass) }
    mutating func superEncoder(forKey key: Key) -> any Encoder {
        OrderingEncoder(base: base.superEncoder(forKey: key), pass: pass)
    }
}

private struct OrderingElements: UnkeyedEncodingContainer {
    var base: any UnkeyedEncodingContainer
    let pass: OrderingPass

    var codingPath: [any CodingKey] { base.codingPath }
    var count: Int { base.count }

    mutating func encodeNil() throws { try base.encodeNil() }
    mutating func encode(_ value: some Encodable) throws { try base.encode(FixedOrder(value: value, pass: pass)) }
    mutating func nestedContainer<Inner>(keyedBy keys: Inner.Type) -> KeyedEncodingContainer<Inner> {
        KeyedEncodingContainer(OrderingMembers(base: base.nestedContainer(keyedBy: keys), pass: pass))
    }
    mutating func nestedUnkeyedContainer() -> any UnkeyedEncodingContainer {
        OrderingElements(base: base.nestedUnkeyedContainer(), pass: pass)
    }
    mutating func superEncoder() -> any Encoder { OrderingEncoder(base: base.superEncoder(), pass: pass) }
}
