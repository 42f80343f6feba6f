import AddressPolicy
import Digests
import FleetHost
import FleetModel
import FleetOperations
import FleetStore
import FleetWeb
import HTTPTypes
import Hummingbird
import Synchronization

/// Performs the requests to `/v1/services` (docs/how-to/registry.md). All readers of a process share one copy of the registry.
final class RegistryAPI: WebPart {
    private struct Document: Sendable {
        let text: String
        /// From the content, so that it is the same at each process.
        let tag: String

        init(_ text: String) { (self.text, tag) = (text, "\"\(Digest.sha256(text).prefix(32))\"") }
    }

    private let store: FleetStore
    private let settings: RegistrySettings
    /// By the name of the service; nil for the list of all.
    private let documents: CachedRead<[String?: Document]>
    private let watchers = Mutex<[ObjectIdentifier: AsyncSignal]>([:])
    private let isClosed = Atomic(false)
    /// Is notified when the registry may have changed.
    private let changed = AsyncSignal()
    private let operations: [RouteGroup]

    /// How often a watcher looks without a notification, in case one is lost.
    private static let poll: Duration = .seconds(10)
    /// Changes within this time cause one read.
    private static let debounce: Duration = .milliseconds(50)
    private static let ttlRange = 1_000...300_000
    private static let ttlDefault = 15_000

    init(_ context: WebContext, _ settings: RegistrySettings) {
        let store = context.store
        (self.store, self.settings) = (store, settings)
        operations =
            context.routes([
                ListRoutes.self, AddRoute.self, RemoveRoute.self, ListInstances.self, RemoveService.self,
            ]) + [GatewayStatus(context).routes]
        documents = CachedRead {
            let instances = try await retryingOnce { try await store.instances() }
            let services = Dictionary(grouping: instances, by: \.service).sorted { $0.key < $1.key }
            let texts = services.map { Self.text(of: $0.key, $0.value) }
            var documents: [String?: Document] = [
                nil: Document(#"{"services":[\#(texts.joined(separator: ","))]}"#)
            ]
            for (service, text) in zip(services, texts) { documents[service.key] = Document(text) }
            return documents
        }
    }

    var notifications: [String: AsyncSignal] { [FleetStore.gatewayChannel: changed] }

    var routes: [RouteGroup] {
        let (reads, writes) = (Need.scoped("service", "view"), Need.scoped("service"))
        let all = [
            Route(.get, needs: reads, about: .listServices) { try await self.show(nil, $0) },
            Route(.get, "{service}", needs: reads, about: .showService) { try await self.show(Self.service($0), $0) },
            Route(.put, "{service}/{instance}", needs: writes, about: .putInstance.changing, answer: put),
            Route(.delete, "{service}/{instance}", needs: writes, about: .removeInstance.changing, answer: remove),
        ]
        return [RouteGroup("/v1/services", all)] + operations
    }

    private static func service(_ call: HTTPCall) throws(Problem) -> String {
        let service = call.parameter("service")
        guard ServiceInstance.isService(service) else { throw .badRequest(ServiceInstance.serviceRule) }
        return service
    }

    // MARK: Writing

    /// The instance in the path. The caller must have the grant for its service.
    private static func writableInstance(_ call: HTTPCall) throws(Problem) -> (service: String, name: String) {
        let service = try Self.service(call)
        let name = call.parameter("instance")
        guard ServiceInstance.isName(name) else { throw .badRequest(ServiceInstance.nameRule) }
        if service.hasPrefix(ServiceInstance.reservedPrefix) { throw Problem(.forbidden, ServiceInstance.reservedRule) }
        try call.caller.require(Grant("service", service))
        return (service, name)
    }

    private func put(_ call: HTTPCall) async throws -> Response {
        let (service, name) = try Self.writableInstance(call)
        let fields = try call.fields(of: "an instance", known: JSONSchema.serviceInstance.memberNames)
        let ttl = try fields.integer("ttl_ms", Self.ttlRange) ?? Self.ttlDefault
        let instance = try instance(service, name, fields)
        let isStored = try await call.once(Change("put instance", on: "\(service)/\(name)"), in: store) {
            try await store.putInstance(instance, ttl: .milliseconds(ttl), owner: call.caller.principal)
        }
        guard isStored else {
            throw Problem(
                .conflict,
                "a service or a token can have \(ServiceInstance.perServiceMax) instances, "
                    + "and all services \(ServiceInstance.totalMax); delete some")
        }
        return .json(.ok, Array(#"{"ttl_ms":\#(ttl),"heartbeat_ms":\#(ttl / 3)}"#.utf8))
    }

    private func instance(_ service: String, _ name: String, _ fields: DocumentFields) throws -> ServiceInstance {
        guard let address = IPAddress(try fields.required("address") { try fields.string($0) }) else {
            throw InvalidJobDocument("'address' must be an IP address, such as 10.1.0.7")
        }
        guard let state = ServiceInstance.State(rawValue: try fields.string("state") ?? "up"),
            state == .up || state == .draining
        else {
            throw InvalidJobDocument("'state' must be up or draining")
        }
        var instance = ServiceInstance(
            service: service, name: name, address: address.description,
            port: try fields.required("port") { try fields.integer($0, 1...65_535) }, state: state)
        if let weight = try fields.integer("weight", 1...256) { instance.weight = weight }
        if let metadata = fields.json("metadata") {
            let invalid = InvalidJobDocument("'metadata' must be an object of strings, without NUL")
            guard let members = metadata.members else { throw invalid }
            for (key, value) in members {
                guard let text = value.string, !(key + text).utf8.contains(0) else { throw invalid }
                instance.metadata[key] = text
            }
        }
        try settings.check(address, port: instance.port)
        return instance
    }

    private func remove(_ call: HTTPCall) async throws -> Response {
        let (service, name) = try Self.writableInstance(call)
        _ = try await call.once(Change("remove instance", on: "\(service)/\(name)"), in: store) {
            try await store.removeInstance(service: service, name: name)
        }
        return Response(status: .noContent)
    }

    // MARK: Reading

    /// - Parameter service: nil for all.
    private func show(_ service: String?, _ call: HTTPCall) async throws -> Response {
        let known = call.headers[.ifNoneMatch] ?? ""
        let end = ContinuousClock.now + (call.wait ?? .zero)
        let signal = AsyncSignal()
        // Before the first read, so that no change is missed.
        if call.wait != nil { watchers.withLock { $0[ObjectIdentifier(signal)] = signal } }
        defer { watchers.withLock { $0[ObjectIdentifier(signal)] = nil } }
        call.disconnect.whenHappened { signal.notify() }
        while true {
            let document = try await documents.value()[service] ?? Document(Self.text(of: service ?? "", []))
            guard known == "*" || known.contains(document.tag) else {
                return .json(.ok, Array(document.text.utf8), [.eTag: document.tag])
            }
            if end <= .now || isClosed.load(ordering: .acquiring) || call.disconnect.hasHappened || Task.isCancelled {
                return Response(status: .notModified, headers: [.eTag: document.tag])
            }
            await signal.wait(atMost: min(Self.poll, end - .now))
        }
    }

    /// Wakes the watchers after each change, until the task is cancelled.
    func run() async throws {
        while true {
            if await changed.wait(atMost: Self.poll) {
                await documents.invalidate()
                wakeWatchers()
            }
            try await Task.sleep(for: Self.debounce)
        }
    }

    /// Ends all waits, because the process stops.
    func beginShutdown() {
        isClosed.store(true, ordering: .releasing)
        wakeWatchers()
    }

    private func wakeWatchers() { for signal in watchers.withLock({ Array($0.values) }) { signal.notify() } }

    private static func text(of service: String, _ instances: [ServiceInstance]) -> String {
        let objects = instances.map { instance in
            JSONWriter.object { json in
                json.member("name", instance.name)
                json.member("address", instance.address)
                json.member("port", instance.port)
                json.member("weight", instance.weight)
                json.member("health", instance.state.rawValue)
                json.beginObject("metadata")
                for (key, value) in instance.metadata.sorted(by: { $0.key < $1.key }) { json.member(named: key, value) }
                json.endObject()
            }.text
        }
        return #"{"name":"\#(service)","instances":[\#(objects.joined(separator: ","))]}"#
    }
}

/// The names that the table `gaia.instance` accepts.
extension ServiceInstance {
    package static let nameBytesMax = 100
    package static let serviceRule =
        "the name of a service must begin with a letter, and have at most 63 lower-case letters, digits and hyphens"
    static let reservedRule = "names that begin with gaia- are for the fleet's own processes; choose another"
    static let nameRule =
        "the name of an instance must begin with a letter or digit, and have at most 100 letters, digits and _ . -"

    package static func isService(_ text: String) -> Bool {
        isName(text) && text.utf8.count <= 63 && text.first?.isLetter == true
            && !text.contains { $0.isUppercase || "_.".contains($0) }
    }

    package static func isName(_ text: String) -> Bool {
        text.utf8.count <= nameBytesMax && text.first.map { !"_.-".contains($0) } == true && text.allSatisfy(isInName)
    }

    package static func isInName(_ character: Character) -> Bool {
        character.isASCII && (character.isLetter || character.isNumber || "_.-".contains(character))
    }
}
