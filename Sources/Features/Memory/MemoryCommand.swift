import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel
import FleetObservability
import FleetStore
import Foundation
import PostgresClient

extension SearchParameters.Mode: ExpressibleByArgument {}

/// `gaia memory …`
struct MemoryCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "memory", abstract: "Store, find and delete the memories of users.",
        subcommands: [Add.self, List.self, Search.self, Context.self, Remove.self, Model.self])

    struct User: ParsableArguments {
        @OptionGroup var settings: SettingsOptions
        @Option(help: "Who has stored them, such as token:tutor or user:ada.")
        var principal = MemoryStore.defaultPrincipal
        @Argument(help: ArgumentHelp("Whose memories.", valueName: "user"))
        var name: String

        /// A principal that names only a token stands for the current token with that name.
        func withMemories(
            recording change: (verb: String, target: String)? = nil,
            _ body: @Sendable (MemoryStore, _ principal: String) async throws -> Void
        ) async throws {
            try await settings.withMemories(recording: change) { store in
                let parts = principal.split(separator: ":")
                guard parts.count == 2, parts[0] == "token" else { return try await body(store, principal) }
                guard let row = try await store.execute(SQL.tokenPrincipal, [.text(String(parts[1]))]).first else {
                    throw MemoryError(.notFound, "there is no token '\(parts[1])'; to see all: gaia token list")
                }
                try await body(store, row.get(0))
            }
        }
    }

    struct Filter: ParsableArguments {
        @Option(help: "Only memories of this type.")
        var type: String?
        @Option(help: "Only memories with this tag; can be repeated.")
        var tag: [String] = []
        @Flag(help: "Also memories that were replaced.")
        var replaced = false
        @Option(help: "The most memories to show, up to 100.")
        var limit = 20
        @OptionGroup var format: OutputFormat

        func parameters(_ user: User, query: String? = nil) -> SearchParameters {
            var search = SearchParameters(user: user.name, query: query)
            (search.type, search.tags, search.replaced, search.limit) = (type, tag.isEmpty ? nil : tag, replaced, limit)
            return search
        }

        func print(_ memories: [Memory], or output: some Encodable, _ user: User) throws {
            if format.json { return Terminal.print("\(try PayloadCoding.encode(output))") }
            if memories.isEmpty {
                return Terminal.print(
                    "no memories were found for the user \(user.name) of the principal \(user.principal); for those of a token, add --principal token:NAME"
                )
            }
            let hasSimilarity = memories.contains { $0.similarity != nil }
            let rows = memories.map { memory in
                let end = memory.endedAt == nil ? "" : "(replaced\(memory.replacedBy.map { " by \($0)" } ?? "")) "
                let day = memory.happenedAt.formatted(.iso8601.year().month().day())
                let similarity = hasSimilarity ? [memory.similarity.map { String(format: "%.2f", $0) } ?? ""] : []
                let rest = [day, memory.type, memory.tags.joined(separator: ", "), end + memory.content]
                return ["\(memory.id)"] + similarity + rest
            }
            Terminal.print(
                Terminal.table(
                    (hasSimilarity ? ["id", "similarity"] : ["id"]) + ["happened", "type", "tags", "content"], rows))
        }
    }

    struct Add: AsyncParsableCommand {
        static let configuration = CommandConfiguration(commandName: "add", abstract: "Store a memory.")

        @OptionGroup var user: User
        @Argument(help: "One fact or event.")
        var content: String
        @Option(help: "Such as preference; default: fact.")
        var type: String?
        @Option(help: "A tag; can be repeated.")
        var tag: [String] = []
        @Option(help: "Where it comes from.")
        var source: String?
        @Option(help: "The language for stemming; default: memory.language.")
        var language: String?
        @Option(help: ArgumentHelp("A memory that is no longer true.", valueName: "id"))
        var replaces: Int64?
        @Option(help: "The session that it belongs to.")
        var session: String?
        @Option(
            help: ArgumentHelp("When it happened; default: now.", valueName: "timestamp"),
            transform: { text in
                guard let time = RFC3339.date(text) else {
                    throw ValidationError("give a time such as 2026-01-31T08:00:00Z")
                }
                return time
            })
        var happenedAt: Date?

        func run() async throws {
            try await user.withMemories(recording: ("add memory", "a user")) { store, principal in
                var new = StoreParameters(user: user.name, content: content)
                (new.type, new.tags, new.source, new.language, new.replaces) = (type, tag, source, language, replaces)
                (new.session, new.happenedAt) = (session, happenedAt)
                let output = try await store.store(new, as: principal)
                Terminal.print("\(output.created ? "stored" : "already stored") as memory \(output.memory.id)")
            }
        }
    }

    struct List: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "list", abstract: "List a user's memories, the last stored first.")

        @OptionGroup var user: User
        @OptionGroup var filter: Filter
        @Option(help: ArgumentHelp("Continue after this memory.", valueName: "id"))
        var after: Int64?

        func run() async throws {
            try await user.withMemories { store, principal in
                let page = try await store.list(filter.parameters(user), after: after, as: principal)
                try filter.print(page.memories, or: page, user)
                if let next = page.next, !filter.format.json { Terminal.print("there are more: add --after \(next)") }
            }
        }
    }

    struct Search: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "search", abstract: "Find a user's memories, the best first.")

        @OptionGroup var user: User
        @Argument(help: "A question, or some words.")
        var query: String
        @Option(help: "How to search.")
        var mode = SearchParameters.Mode.fused
        @Option(help: "Leave out memories that are less similar, from -1 to 1.")
        var minSimilarity: Double?
        @OptionGroup var filter: Filter

        func run() async throws {
            try await user.withMemories { store, principal in
                var search = filter.parameters(user, query: query)
                (search.mode, search.similarityMin) = (mode, minSimilarity)
                let output = try await store.search(search, as: principal)
                try filter.print(output.memories, or: output, user)
                if let notice = output.notice, !filter.format.json { Terminal.error("\(notice)") }
            }
        }
    }

    struct Context: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "context", abstract: "Print a user's best memories as text for a prompt.")

        @OptionGroup var user: User
        @Option(help: "The topic; without it, the newest memories.")
        var about: String?
        @Option(help: "The most tokens.")
        var budget = MemoryContext.budgetDefault
        @Option(help: "Leave out memories that are less similar; default: memory.min_similarity.")
        var minSimilarity: Double?

        func validate() throws {
            guard MemoryContext.budgetRange.contains(budget) else {
                throw ValidationError("--budget must be from 1 to \(MemoryContext.budgetRange.upperBound)")
            }
        }

        func run() async throws {
            try await user.withMemories { store, principal in
                var search = SearchParameters(user: user.name, query: about)
                search.similarityMin = minSimilarity
                let context = try await store.context(search, budget: budget, as: principal)
                for line in context.text.split(separator: "\n") { Terminal.print("\(String(line))") }
                if let notice = context.notice { Terminal.error("\(notice)") }
            }
        }
    }

    struct Remove: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "remove", abstract: "Delete one memory of a user.",
            discussion: "This cannot be undone. To delete everything about a person: gaia forget.")

        @OptionGroup var user: User
        @Argument(help: "The memory to delete.")
        var id: Int64

        func run() async throws {
            try await user.withMemories(recording: ("remove memory", "\(id)")) { store, principal in
                guard try await store.memory(id, as: principal).user == user.name else {
                    throw MemoryError(.notFound, "memory \(id) belongs to another user; check the id")
                }
                Terminal.print("memories deleted: \(try await store.delete(id, as: principal))")
            }
        }
    }

    struct Model: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "model",
            abstract: "See and remove embedding models.", subcommands: [ListModels.self, RemoveModel.self])
    }

    struct ListModels: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "list", abstract: "List the embedding models, and how many memories wait for their vectors.")

        @OptionGroup var settings: SettingsOptions
        @OptionGroup var format: OutputFormat

        func run() async throws {
            try await settings.withMemories { store in
                let models = try await store.modelProgress()
                let empty: PrintableText = "there is no model; the one in memory.model is added when gaia web starts"
                try format.printTable(["model", "dimensions", "state", "vectors", "waiting"], models, empty: empty) {
                    [$0.name, "\($0.dimensions)", $0.isReady ? "ready" : "filling"]
                        + [$0.vectors, $0.waiting].map(Terminal.grouped)
                }
            }
        }
    }

    struct RemoveModel: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "remove", abstract: "Delete the vectors of a model that the settings no longer name.")

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The model, as 'gaia memory model list' lists it.")
        var model: String
        @Argument(help: "Its dimensions.")
        var dimensions: Int32
        @Flag(help: "Also if it is the newest model.")
        var force = false

        func run() async throws {
            try await settings.withMemories(recording: ("remove model", model)) { store in
                try await store.dropModel(model, dimensions: dimensions, isForced: force)
                Terminal.print("the vectors of \(model) were deleted")
            }
        }
    }
}

extension SettingsOptions {
    /// - Parameter change: the line under Activity. It must not name a person.
    fileprivate func withMemories(
        recording change: (verb: String, target: String)? = nil, _ body: @Sendable (MemoryStore) async throws -> Void
    ) async throws {
        let loaded = try load()
        // Dropping a model can delete millions of rows.
        try await loaded.withStore("gaia memory", connections: 2, statementTimeout: .seconds(3_600)) { ledger in
            try await ledger.requireSchema([.engine, .memory])
            let store = try loaded.memoryStore(metrics: MetricsRegistry(), isCommand: true) { ledger.pool }
            guard let change else { return try await store.closing(after: body) }
            try await ledger.recordCommand(change.verb, on: change.target) { try await store.closing(after: body) }
        }
    }
}

extension MemoryStore {
    /// Turns the errors into those of a command.
    fileprivate func closing(after body: (MemoryStore) async throws -> Void) async throws {
        var failure: (any Error)?
        do { try await body(self) } catch { failure = error }
        await close()
        switch failure {
        case let error as InvalidParameters: throw ValidationError(error.description)
        case let error as MemoryError:
            throw ProcessFailure(error.kind == .notFound ? .notFound : .refused, error.description)
        case let error?: throw error
        case nil: return
        }
    }
}
