import Synchronization

/// The defaults for the members of one JSON object.
///
/// A coder knows only the type that it has called. But that type can pass the coder on, as in `self = .parcel(try Parcel(from: decoder))`.
/// Then only the keys show who asks for a member. So the defaults of the type that declares the keys apply too.
struct MemberDefaults: Sendable {
    private(set) var values: [String: RawJSON] = [:]
    private var typeNames: [String: String] = [:]
    private var flaw: InvalidParameters?

    private struct Place: Hashable {
        let owner: ObjectIdentifier?
        let keys: ObjectIdentifier
    }

    private static let known = Mutex<[Place: MemberDefaults]>([:])

    /// - Parameter owner: the type that the coder has called.
    static func of(_ owner: (any Any.Type)?, keys: any CodingKey.Type) -> MemberDefaults {
        let place = Place(owner: owner.map { ObjectIdentifier($0) }, keys: ObjectIdentifier(keys))
        if let defaults = known.withLock({ $0[place] }) { return defaults }
        var defaults = MemberDefaults()
        for case let type as any DecodableWithDefaults.Type in [declarer(of: keys), owner].compactMap({ $0 }) {
            do {
                for (name, value) in try type.defaultMembers() {
                    (defaults.values[name], defaults.typeNames[name]) = (value, "\(type)")
                }
            } catch {
                defaults.flaw = error
            }
        }
        known.withLock { [defaults] in $0[place] = defaults }
        return defaults
    }

    /// Nil if the member has no default.
    func value<Value: Decodable>(of name: String, as type: Value.Type) throws(InvalidParameters) -> Value? {
        if let flaw { throw flaw }
        guard let json = values[name], let owner = typeNames[name] else { return nil }
        do { return .some(try PayloadCoding.decode(default: json, as: type)) } catch {
            throw InvalidParameters("\(owner).defaults has a value for '\(name)' that is not a valid \(type)")
        }
    }

    /// The type in which an enum of keys is declared: `Parcel` for `Parcel.CodingKeys`. Nil if there is none, or if it is a generic class.
    ///
    /// Swift has no function for this, and cannot find a private type by its name. So we read the descriptors of the types, whose layout
    /// is part of Swift's stable ABI (`include/swift/ABI/Metadata.h`).
    static func declarer(of keys: any CodingKey.Type) -> (any Any.Type)? {
        #if _ptrauth(_arm64e)
        // The pointers are signed there.
        return nil
        #else
        let metadata = unsafeBitCast(keys as any Any.Type, to: UnsafePointer<UnsafeRawPointer>.self)
        let enumMetadata = 0x201
        guard UnsafeRawPointer(metadata).load(as: Int.self) == enumMetadata else { return nil }
        let own = Descriptor(start: metadata[1])
        // A private declaration is inside a context without a name.
        let outer = sequence(first: own) { $0.parent }.dropFirst().first { $0.kind != .anonymous }?.type
        guard let outer, let count = outer.argumentCount, count == own.argumentCount,
            let accessor = outer.target(at: 12)
        else { return nil }
        // The keys have the generic arguments of the type around them. The accessor takes up to three directly, and more as a list.
        let list = metadata + 2
        let arguments: [UnsafeRawPointer?] =
            count > 3 ? [UnsafeRawPointer(list), nil, nil] : (0..<3).map { $0 < count ? list[$0] : nil }
        typealias Accessor =
            @convention(c) (Int, UnsafeRawPointer?, UnsafeRawPointer?, UnsafeRawPointer?) -> UnsafeRawPointer
        let type = unsafeBitCast(accessor, to: Accessor.self)(0, arguments[0], arguments[1], arguments[2])
        return unsafeBitCast(type, to: Any.Type.self)
        #endif
    }
}

extension JobParameters {
    /// The schema, with a flaw for each member that it requires although a payload can leave it out.
    static var checkedSchema: JSONSchema {
        var schema = schema
        // `try?`: the inference reports defaults that cannot be read.
        for (name, _) in (try? defaultMembers()) ?? [] where schema.requiredNames.contains(name) {
            schema.flaws.append("\(Self.self).defaults has '\(name)', so its schema must not require that member")
        }
        return schema
    }
}

/// What the compiler has recorded about a declaration. It begins with flags and the distance to its parent.
private struct Descriptor {
    enum Kind: UInt32 {
        case `extension` = 1
        case anonymous = 2
        case `class` = 16
        case `struct` = 17
        case `enum` = 18
    }

    let start: UnsafeRawPointer

    /// Nil for others, such as a module.
    var kind: Kind? { Kind(rawValue: start.load(as: UInt32.self) & 0x1F) }

    var parent: Descriptor? {
        guard let target = target(at: 4) else { return nil }
        // An odd distance leads to a pointer to the parent.
        let isIndirect = start.load(fromByteOffset: 4, as: Int32.self) & 1 == 1
        return Descriptor(start: isIndirect ? (target - 1).load(as: UnsafeRawPointer.self) : target)
    }

    /// The type that this is, or that it extends. Nil for an extension of a generic type.
    var type: Descriptor? {
        guard kind == .extension else { return kind == nil || kind == .anonymous ? nil : self }
        // The name of the extended type is one byte, the distance to its descriptor (1) or to a pointer to it (2), and a zero.
        guard let name = target(at: 8), (1...2).contains(name.load(as: UInt8.self)),
            name.load(fromByteOffset: 5, as: UInt8.self) == 0
        else { return nil }
        let target = name + 1 + Int(name.loadUnaligned(fromByteOffset: 1, as: Int32.self))
        return Descriptor(start: name.load(as: UInt8.self) == 1 ? target : target.load(as: UnsafeRawPointer.self)).type
    }

    /// How many generic arguments the accessor of a type takes. Nil for a generic class, which has another layout.
    var argumentCount: Int? {
        let isGeneric = start.load(as: UInt32.self) & 0x80 != 0
        guard isGeneric else { return 0 }
        return kind == .class ? nil : Int(start.load(fromByteOffset: 40, as: UInt16.self))
    }

    func target(at offset: Int) -> UnsafeRawPointer? {
        let distance = Int(start.load(fromByteOffset: offset, as: Int32.self))
        return distance == 0 ? nil : start + offset + distance
    }
}
