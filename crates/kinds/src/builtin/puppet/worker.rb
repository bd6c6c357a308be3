# frozen_string_literal: true

# Compiles Puppet's code for the agent, and applies one resource at a time.
#
# The base loads Puppet and the facts. It forks a holder for each catalog, and the holder forks a
# runner for each pass or repair, so that no provider keeps stale state. The agent asks for a fork by
# sending it a socket. A request and its answer are one line of JSON each; `catalog.rs` has their types. Each
# process ends when its socket closes.

require 'delegate'
require 'digest'
require 'json'
require 'socket'
require 'tempfile'
require 'tsort'

SETUP = JSON.parse(ENV.delete('QUORATE_SETUP'))

# The processes and their sockets.
module Forks
  module_function

  # Calls the block in a new process for each socket that arrives.
  def serve(control, &work)
    loop do
      client = control.recv_io(UNIXSocket)
      Process.detach(fork { work_for(client, control, &work) })
      client.close
    end
  rescue SocketError, SystemCallError
    exit!(0)
  end

  def work_for(client, control)
    control.close
    Process.setpgid(0, 0)
    yield client, request(client)
  rescue StandardError, ScriptError, SystemStackError => e
    answer(client, Err: Log.problem(e))
  ensure
    exit!(0)
  end

  def request(client) = client.gets&.then { JSON.parse(_1, max_nesting: false) }

  def answer(client, value) = client.puts(JSON.generate(value))

  # Ends the work and its commands if the agent stops waiting. Each command has its own group.
  def cancellable(client)
    guard = Thread.new do
      client.wait_readable
      children = Dir['/proc/self/task/*/children'].flat_map { File.read(_1).split }
      (children.map(&:to_i) << Process.pid).each { kill_group(_1) }
    end
    yield
  ensure
    guard.kill.join
  end

  def kill_group(id)
    Process.kill(:KILL, -id)
  rescue Errno::ESRCH
    nil
  end

  # Returns the result of the block from another process, whose memory is then free again.
  def apart
    IO.popen('-') do |pipe|
      next JSON.parse(pipe.read, max_nesting: false) if pipe

      begin
        result = $stdout.dup
        $stdout.reopen(File::NULL)
        result.write(JSON.generate(yield, max_nesting: false))
        result.close
      ensure
        exit!(0)
      end
    end
  end
end

# Puppet's messages. They hide Sensitive values, so no other text is built from attributes.
module Log
  @entries = []

  class << self
    attr_reader :entries

    def take(*levels) = entries.select { levels.include?(_1.level) }.tap { entries.replace(entries - _1) }

    def text(message) = message.to_s.dup.force_encoding('UTF-8').scrub.strip.gsub(/\s*\n\s*/, ' / ')

    # Takes an exception or an entry of the log.
    def problem(error)
      message = error.respond_to?(:basic_message) ? error.basic_message : error.message
      causes = [error, (error.cause if error.is_a?(Exception))]
      place = causes.find { _1.respond_to?(:file) && _1.file.is_a?(String) }
      line, column = %i[line pos].map { Integer(place.send(_1), exception: false) if place.respond_to?(_1) }
      { message: text(message), file: place&.file, line:, column: }
    end

    def warnings = take(:warning).map { problem(_1) }.uniq
  end
end

# Loads Puppet as `puppet apply` does.
module Base
  module_function

  def start
    require 'puppet'
    check_version
    configure
    environment, loader = find_environment
    Puppet.push_context_global({ current_environment: environment, environments: loader, rich_data: true })
    Puppet.push_context_global({ loaders: Puppet::Pops::Loaders.new(environment, false, false) })
    node(environment)
  end

  def check_version
    graph = %i[enqueue_roots next_resource finish].all? { Puppet::Graph::RelationshipGraph.method_defined?(_1) }
    events = Puppet::Transaction::EventManager.method_defined?(:queue_events_for_resource)
    return if Puppet.version.to_i >= 8 && graph && events

    raise "cannot find Puppet 8, only #{Puppet.version}; upgrade it, or name another one with --puppet"
  end

  def configure
    Puppet.initialize_settings(SETUP['modulepath'] ? ['--modulepath', SETUP['modulepath']] : [])
    Puppet::Util::Log.newdestination(Puppet::Test::LogCollector.new(Log.entries))
    Puppet::Util::Log.level = :notice
    name = Puppet[:certname].dup.force_encoding('UTF-8')
    host = SETUP['host'].downcase
    name = host unless Puppet.settings.set_by_config?(:certname) || name.start_with?("#{host}.")
    { certname: name, default_file_terminus: :file_server, storeconfigs: true, show_diff: false,
      preprocess_deferred: false, graph: false, tags: '', skip_tags: '' }.each { |key, value| Puppet[key] = value }
    [Puppet::Resource::Catalog, Puppet::Node::Facts].each { _1.indirection.set_global_setting(:cache_class, nil) }
  end

  def find_environment
    name = Puppet[:environment].to_sym
    folder = SETUP['environment']
    unless folder
      loader = Puppet.lookup(:environments)
      environment = loader.get!(name).override_from_commandline(Puppet.settings)
      return [environment.override_with(manifest: SETUP['manifest'] || :no_manifest), loader]
    end
    conf = Puppet::Settings::EnvironmentConf.load_from(folder, Puppet[:basemodulepath].split(':'))
    modulepath = with_settings(SETUP['modulepath'] || conf.modulepath).split(':')
    environment = Puppet::Node::Environment.create(name, modulepath, with_settings(conf.manifest))
    [environment, Puppet::Environments::StaticDirectory.new(name, folder, environment)]
  end

  # Replaces names such as $basemodulepath.
  def with_settings(paths)
    paths.gsub(/\$\{?(\w+)\}?/) do |whole|
      name = Regexp.last_match(1)
      Puppet.settings.include?(name) ? Puppet[name] : whole
    end
  end

  def facts = (Facter::Options.external_dir + [Puppet[:pluginfactdest]]).map { File.expand_path(_1) }.uniq

  def node(environment)
    name = Puppet[:node_name_value]
    facts = Puppet::Node::Facts.indirection.find(name, environment:)
    facts.values['quorate'] = SETUP.slice('host', 'labels', 'groups')
    node = Puppet::Node.new(name, environment:)
    node.fact_merge(facts)
    node.add_server_facts({})
    node.trusted_data = Puppet::Context::TrustedInformation.local(node).to_h
    node
  end

  # The files and directories after whose change the code must be compiled again.
  def code(environment)
    folder = environment.configuration&.path_to_env
    hiera = [Puppet[:hiera_config], (File.join(folder, 'hiera.yaml') if folder)].compact
    own = folder ? Dir.glob('*/', base: folder).push('environment.conf').map { File.join(folder, _1) } : []
    trees = own + environment.modulepath + environment.modules.map { File.realpath(_1.path) }
    (trees + hiera + hiera.flat_map { hiera_data(_1) }).map { File.expand_path(_1) }.uniq.sort
  end

  def hiera_data(config)
    return [] unless File.file?(config)

    folders = File.read(config).scan(/datadir:\s*["']?([^"'\s,}%]+)/).flatten << 'data'
    folders.map { File.expand_path(_1, File.dirname(config)) }
  end
end

# Compiles a catalog. Takes the place of PuppetDB for exported resources.
class Compilation
  # Some facts have no encoding. They would arrive as Binary where the code expects a String.
  module Texts
    def to_data(value)
      text = value.dup.force_encoding('UTF-8') if value.is_a?(String) && value.encoding == Encoding::BINARY
      super(text&.valid_encoding? ? text : value)
    end
  end

  def initialize(node, request)
    @node = node
    @request = request
    @offered = request['exports'].map { JSON.parse(_1) }.group_by { _1['type'] }
    @asked = []
    @sealed = []
  end

  def result
    Puppet::Resource.indirection.define_singleton_method(:search, &method(:search))
    Puppet::Pops::Serialization::ToDataConverter.prepend(Texts)
    @node.classes = @request['classes'].to_h.transform_values { rich(JSON.parse(_1)) }
    catalog = Puppet::Parser::Compiler.compile(@node)
    exports = catalog.resources.select(&:exported?).map(&:to_data_hash)
    { catalog: catalog.filter(&:virtual?).to_data_hash, exports:, asked: @asked.uniq, sealed: @sealed, warnings: Log.warnings }
  rescue StandardError, ScriptError, SystemStackError => e
    { Err: Log.problem(e) }
  end

  private

  def rich(data) = Puppet::Pops::Serialization::FromDataConverter.convert(data)

  def search(type, options)
    @asked << type
    found = @offered.fetch(type, []).select { matches?(_1, options[:filter]) }
    found.reject { options[:scope].findresource(type, _1['title'])&.exported? }.map { resource(_1, options[:scope]) }
  end

  def matches?(export, filter)
    left, operator, right = filter
    case operator
    when nil then true
    when 'and' then matches?(export, left) && matches?(export, right)
    when 'or' then matches?(export, left) || matches?(export, right)
    else equal_in?(export, left, right) == (operator == '==')
    end
  end

  def equal_in?(export, name, value)
    case name
    when 'tag' then export['tags'].include?(value.to_s.downcase)
    when 'title' then export['title'] == value
    else export.dig('parameters', name) == value
    end
  end

  def resource(export, scope)
    parameters = rich(export.fetch('parameters', {})).map do |name, value|
      value = Puppet::Pops::Types::PSensitiveType::Sensitive.new(value) if export['sensitive_parameters']&.include?(name)
      Puppet::Parser::Resource::Param.new(name:, value:)
    end
    resource = Puppet::Parser::Resource.new(export['type'], export['title'], parameters:, scope:)
    resource.collector_id = resource.ref
    @sealed << export if export['has_secret']
    resource.tap { _1.tag(*export['tags']) }
  end
end

# Keeps a catalog. A vertex is a declared resource, together with those that it generates.
class Holder
  # What these generate depends on the machine, so only a run asks them.
  LATE = %i[tidy resources user].freeze

  attr_reader :catalog, :graph, :members, :owners

  def initialize(node, data)
    plain = Puppet::Resource::Catalog.from_data_hash(data)
    plain.environment_instance = node.environment
    Puppet::Pops::Evaluator::DeferredResolver.resolve_and_replace(node.facts, plain, node.environment, false)
    @catalog = plain.to_ral.tap(&:finalize)
    @owners = Hash.new { |_, resource| resource }.compare_by_identity
    generate
    @graph = catalog.relationship_graph(Puppet::Graph::SequentialPrioritizer.new)
    # A vertex takes the place of its last member.
    @members = sorted(order.reverse.group_by { owners[_1] }.to_a.reverse.to_h.transform_values(&:reverse))
  end

  private

  def generate
    generator = Puppet::Transaction::AdditionalResourceGenerator.new(catalog, nil, nil)
    catalog.resources.each do |resource|
      # It writes into its target, so both must be in one run.
      owners[resource] = catalog.resource(resource[:target_resource].to_s) || resource if resource.type == :datacat_collector
      next if LATE.include?(resource.type) || !resource.respond_to?(:generate)

      known = catalog.vertices.size
      generator.generate_additional_resources(resource)
      catalog.vertices.drop(known).each { owners[_1] = resource }
    end
  end

  # Moves a vertex up if another one needs its first member.
  def sorted(members)
    needs = ->(owner, &step) { members.fetch(owner, []).flat_map { graph.direct_dependencies_of(_1) }.each { step.call(owners[_1]) } }
    places = members.keys.each_with_index.to_h
    members.slice(*TSort.strongly_connected_components(members.method(:each_key), needs).flat_map { _1.sort_by(&places) })
  end

  def order
    cycle = graph.find_cycles_in_graph.first
    raise "dependency cycle: #{graph.paths_in_cycle(cycle).first.join(' => ')}" if cycle

    graph.enqueue_roots
    all = []
    while (resource = graph.next_resource)
      all << resource unless %i[schedule filebucket].include?(resource.type)
      graph.finish(resource)
    end
    all
  end
end

# Describes a catalog to the agent. Only plain files and exports take their values along.
class Outline
  PLAIN = %w[path ensure content source target owner group mode noop tag alias before require notify subscribe].freeze
  # The kinds of quorate that know when such a resource has changed.
  LIKE = { package: 'pkg', service: 'svc', user: 'user', group: 'group', mount: 'mount' }.freeze
  # These types read no other resources, as concat does.
  SELF_CONTAINED = (LIKE.keys + %i[exec notify file]).freeze

  def initialize(holder, compiled, request)
    @holder = holder
    @compiled = compiled
    @request = request
    @declared = compiled['catalog']['resources'].to_h { ["#{_1['type']}[#{_1['title']}]", _1] }
    @whole = digest(@declared.transform_values { _1['parameters'] })
    # The exporter has unwrapped a secret, which can be in any of its longer texts.
    unwrapped = compiled['sealed'].flat_map { leaves(_1['parameters']) }.select { _1.size >= 8 }
    @sealed = compiled['sealed'].map { _1.values_at('type', 'title') }
    @secrets = (@declared.values.flat_map { secrets(_1) } + unwrapped).uniq
  end

  def to_h
    { vertices: @holder.members.map { vertex(*_1) }, edges:, exports: @compiled['exports'].filter_map { export(_1) },
      asked: @compiled['asked'], warnings: @compiled['warnings'] + Log.warnings, interval: Puppet[:runinterval],
      code: Base.code(@holder.catalog.environment_instance), facts: Base.facts,
      uncontained: @request['classes'].to_h { |name, _| [name, uncontained(name)] } }
  end

  private

  def digest(value) = Digest::SHA256.hexdigest(@request['key'] + JSON.generate(value))[0, 32]

  # The texts that are Sensitive in the data of a resource. A template can unwrap them.
  def secrets(data)
    return data.flat_map { secrets(_1) } if data.is_a?(Array)
    return [] unless data.is_a?(Hash)

    marked = data['sensitive_parameters'] ? data['parameters'].to_h.values_at(*data['sensitive_parameters']) : []
    marked = [data['__pvalue']] if data['__ptype'] == 'Sensitive'
    # A structure also has common words, such as a user's name.
    marked.flat_map { |value| leaves(value).select { _1.size >= (value.is_a?(Enumerable) ? 8 : 4) } } + secrets(data.values)
  end

  def leaves(data)
    data = data.except('__ptype').values if data.is_a?(Hash)
    data.is_a?(Array) ? data.flat_map { leaves(_1) } : [data.to_s.strip]
  end

  def secret_in?(data) = leaves(data).any? { |text| @secrets.any? { text.include?(_1) } }

  def marked?(data) = data.key?('sensitive_parameters') || JSON.generate(data['parameters']).include?('"__ptype":"Sensitive"')

  def sensitive?(data) = marked?(data) || secret_in?(data['parameters']) || @sealed.include?(data.values_at('type', 'title'))

  def export(data)
    if secret_in?(data['title'])
      Puppet.warning("#{data['file']}:#{data['line']}: the export is not published, because its title has a secret")
      return
    end
    sent = data.slice('type', 'title', 'tags', 'parameters', 'sensitive_parameters')
    sent['has_secret'] = true if sensitive?(data) && !marked?(data)
    { reference: "#{data['type']}[#{data['title']}]", is_sensitive: sensitive?(data), data: JSON.generate(sent) }
  end

  def edges
    places = @holder.members.keys.each_with_index.to_h
    @holder.graph.edges.filter_map do |edge|
      from, to = [edge.source, edge.target].map { places[@holder.owners[_1]] }
      [from, to, !edge.callback.nil?] if from && to && from < to
    end
  end

  # A class has the tags of the classes that have included it.
  def uncontained(name)
    catalog = @holder.catalog
    inside = catalog.downstream_from_vertex(catalog.resource('Class', name))
    outside = catalog.resources.select { _1.ref.start_with?('Class[') && _1.tags.include?(name) && !inside.key?(_1) }
    outside.select { catalog.adjacent(_1).any? }.map { _1.ref[6...-1].downcase } - @request['classes'].map(&:first)
  end

  def vertex(resource, members)
    case resource.type
    when :whit then { reference: "#{resource} #{resource.name.start_with?('completed_') ? 'end' : 'begin'}", work: 'border' }
    when :anchor then { reference: resource.ref, work: 'border' }
    when :concat_fragment then { reference: resource.ref, work: 'fragment' }
    else { reference: resource.ref, work: { resource: work(resource, members) } }
    end
  end

  def work(resource, members)
    data = @declared.fetch(resource.ref, {})
    file = members.find { _1.type == :file }
    is_alone = members.one? && SELF_CONTAINED.include?(resource.type)
    { digest: is_alone ? digest(data['parameters']) : @whole, noop: !!resource.noop?,
      place: ("#{resource.file}:#{resource.line}" if resource.file), path: file && file[:path],
      like: ([LIKE[resource.type], resource[:name].to_s] if LIKE.key?(resource.type)),
      twin: (twin(resource) unless sensitive?(data)),
      watches: watches(resource, file), is_tree: !!(file && file[:recurse]), purges: !!Run.purges?(resource),
      plain: (plain(data) if is_alone && file), target: targets(resource).first,
      is_sensitive: members.one? ? sensitive?(data) : @secrets.any?, **command(resource) }
  end

  def command(resource)
    is_command = resource.type == :exec && resource[:refreshonly].to_s != 'true'
    { is_command:, is_unguarded: resource.type == :notify || (is_command && %i[creates unless onlyif].none? { resource[_1] }) }
  end

  def twin(resource)
    kind, fields = case resource.type
                   when :exec then ['exec', { cmd: resource[:command], cwd: resource[:cwd], user: resource[:user] }]
                   when :ssh_authorized_key then ['ssh:authorized_key', { user: resource[:user], key: resource[:key] }]
                   when :service then ['svc', { state: ('running' unless resource.should(:ensure) == :stopped) }]
                   end
    name = resource.type == :service ? resource[:name] : resource.title
    [kind, name.to_s, fields.select { |_, value| value.is_a?(String) }] if kind
  end

  def targets(resource)
    names = { exec: %i[creates], user: %i[purge_ssh_keys], file: [], service: [], tidy: [] }.fetch(resource.type, %i[path target incl])
    absolute(names.select { resource.class.validattr?(_1) }.map { resource[_1] })
  end

  def absolute(paths) = paths.flatten.grep(String).grep(%r{\A/}).map { File.expand_path(_1) }.uniq

  def watches(resource, file) = absolute([targets(resource), file && [file[:path], [resource, *fragments(resource)].map { sources(_1) }]])

  def fragments(resource)
    return [] unless resource.type == :concat_file

    @fragments ||= @holder.catalog.resources.select { _1.type == :concat_fragment && _1[:source] }
    @fragments.select { [resource.title, resource[:path]].include?(_1[:target]) || (_1[:tag] && _1[:tag] == resource[:tag]) }
  end

  def sources(resource)
    [@declared.dig(resource.ref, 'parameters', 'source')].flatten.grep(String).map { in_module(_1) || _1.delete_prefix('file://') }
  end

  def in_module(source)
    name, path = source.match(%r{\Apuppet:///modules/([^/]+)/(.+)})&.captures
    @holder.catalog.environment_instance.module(name)&.file(path) if name
  end

  # The attributes of a file that quorate's `file` gives the same result, or nil.
  def plain(data)
    given = data.fetch('parameters', {})
    given = given.except('backup') if given['backup'].to_s == 'false'
    return if (given.keys - PLAIN).any? || sensitive?(data)

    given = given.slice('ensure', 'content', 'source', 'target', 'owner', 'group', 'mode')
    return unless given.values.all? { _1.is_a?(String) || _1.is_a?(Integer) }

    given = given.transform_values(&:to_s)
    given['source'] &&= in_module(given['source']).then { _1 && File.lstat(_1).file? ? _1 : '' }
    given unless given['source'] == ''
  end
end

# Shows a transaction only one vertex. The resources themselves still see the whole catalog.
class Part < SimpleDelegator
  def initialize(catalog, members)
    super(catalog)
    @members = members
    @known = catalog.vertices.size
  end

  def vertices = @members + __getobj__.vertices.drop(@known)

  def relationship_graph(prioritizer)
    @relationship_graph ||= Puppet::Graph::RelationshipGraph.new(prioritizer).tap do |graph|
      vertices.each { graph.add_vertex(_1) }
      edges = vertices.one? ? [] : vertices.flat_map(&:builddepends)
      edges.each { graph.add_edge(_1) if graph.vertex?(_1.source) && graph.vertex?(_1.target) }
    end
  end
end

# The process of a run skips Ruby's exit, which would also act for its parents. This stands in for it.
module Exit
  @temporary = []

  class << self
    attr_reader :temporary

    def watch
      Tempfile.prepend(Temporary)
      Object.prepend(Handlers)
    end

    def clean = temporary.each(&:unlink).clear
  end

  # Remembers the files that Ruby would delete.
  module Temporary
    def initialize(...)
      super
      Exit.temporary << self
    end
  end

  # Warns about a type or provider that leaves its work for the end.
  module Handlers
    private

    def at_exit(&)
      name = caller.filter_map { _1[%r{/puppet/((?:type|provider)/.+?)\.rb:}, 1] }.first
      Puppet.warning("its #{name} acts when Puppet exits, which never happens here; for a reboot, use `quorate host reboot`") if name
      super
    end
  end
end

# Applies one vertex.
class Run
  # How many messages a result quotes.
  QUOTED = 5

  def self.purges?(resource)
    case resource.type
    when :file then resource.purge?
    when :user then Array(resource[:purge_ssh_keys]).any?
    else %i[tidy resources].include?(resource.type)
    end
  end

  def initialize(holder, request)
    @catalog = holder.catalog
    @request = request
    @resource = @catalog.resource(request['reference']) or raise 'it is no longer in the catalog'
    @members = holder.members[@resource]
  end

  def package? = @resource.type == :package

  def result
    return { state: 'unsuitable', text: 'no provider works on this host; install its tool' } unless @members.all?(&:suitable?)

    keep_to_own_resources
    # The setting alone would leave out a resource with `noop => false`.
    Puppet::Type.define_method(:noop?) { true } unless @request['apply']
    transaction = Puppet::Transaction.new(Part.new(@catalog, spare_others), nil, Puppet::Graph::SequentialPrioritizer.new)
    transaction.persistence.define_singleton_method(:enabled?) { |_| false }
    refresh(transaction) if @request['refresh'] && @resource.respond_to?(:refresh)
    with_storage { transaction.evaluate }
    judge(transaction).merge(warnings: Log.warnings.map { _1[:message] })
  ensure
    Exit.clean
  end

  private

  # A recursive directory also returns the files that are vertices of their own.
  def keep_to_own_resources
    members = @members
    members.select { _1.respond_to?(:eval_generate) }.each do |member|
      member.define_singleton_method(:eval_generate) do
        super().to_a.select { [nil, *members].include?(catalog.resource(_1.ref)) }
      end
    end
  end

  # Keeps a purge from what other roles manage. Returns the resources to apply.
  def spare_others
    return @members unless Run.purges?(@resource)

    if @resource.type == :user
      spare_keys
    elsif @request['others']
      @request['others'].each { |type, name| declare(type, name) }
    elsif @resource.type == :file
      @resource[:purge] = false
    else
      return []
    end
    @members
  end

  # Puppet knows a key by its comment or its number, and quorate by its fingerprint.
  def spare_keys
    others = @request['others']
    @resource.define_singleton_method(:unknown_keys_in_file) do |file|
      keys = File.read(file).scrub.lines.filter_map { Puppet::Type.type(:ssh_authorized_key)&.keyline_regex&.match(_1) }
      number = 0
      kept = keys.filter_map do |key|
        title = key[4].empty? ? "#{file}:unnamed-#{number += 1}" : key[4]
        fingerprint = Digest::SHA256.base64digest(key[3].unpack1('m')).delete('=')
        title if others.nil? || others.include?(['key', "#{name} SHA256:#{fingerprint}"])
      end
      super(file).reject { kept.include?(_1.name) }
    end
  end

  def declare_tree(root)
    return unless @resource.type == :tidy

    Dir.glob('**/*', File::FNM_DOTMATCH, base: root).each { declare('file', File.expand_path(_1, root)) }
  end

  def declare(type, name)
    return declare_tree(name) if type == 'tree'

    is_near = @resource.type == :resources ? type == @resource[:name] : name.start_with?(File.join(@resource[:path], ''))
    return if !is_near || @catalog.resource(type, name)

    @catalog.add_resource(Puppet::Type.type(type).new(title: name))
    declare(type, File.dirname(name)) if type == 'file'
  end

  def refresh(transaction)
    event = @resource.event(name: :restarted, status: 'success')
    transaction.event_manager.queue_events_for_resource(@resource, @resource, :refresh, [event])
  end

  def with_storage
    return yield unless @resource[:schedule] || @resource[:audit]

    Puppet[:statefile] = @request['statefile']
    Puppet::Util::Storage.load
    yield
    Puppet::Util::Storage.store if @request['apply']
  end

  def judge(transaction)
    statuses = transaction.report.resource_statuses.values
    if transaction.any_failed? || transaction.report.resources_failed_to_generate
      { state: 'failed', text: quote(Log.take(:err).first(1) + Log.take(:notice).last(QUOTED - 1)) }
    elsif statuses.any? { _1.changed || _1.restarted }
      { state: 'changed', text: quote(Log.take(:notice, :info, :debug)) }
    elsif statuses.any?(&:out_of_sync)
      { state: 'differs', text: quote(Log.take(:notice).reject { _1.tagged?('whit') }).gsub(' (noop)', '') }
    else
      { state: 'unchanged', text: '' }
    end
  end

  def quote(entries)
    lines = entries.map do |entry|
      # The source is a path, such as /Stage[main]/Web/File[/srv/a]/mode.
      subject = entry.source.to_s[%r{[A-Z][\w:]*\[[^\[]*\](?=(/\w+)?\z)}]
      Log.text([(subject unless @members.any? { entry.source.to_s.include?(_1.ref) }), entry.message].compact.join(' '))
    end
    (lines.first(QUOTED) + (lines.size > QUOTED ? ["#{lines.size - QUOTED} more"] : [])).join('; ')
  end
end

# Answers with the outline of a new catalog, and returns its holder.
def hold(node, client, request)
  compiled = Forks.cancellable(client) { Forks.apart { Compilation.new(node, request).result } }
  Log.entries.clear
  return Forks.answer(client, compiled) if compiled['Err']

  Holder.new(node, compiled['catalog']).tap { Forks.answer(client, Ok: Outline.new(_1, compiled, request).to_h) }
end

def serve_runs(holder, control)
  Log.entries.clear
  Exit.watch
  Process.warmup if Process.respond_to?(:warmup)
  Forks.serve(control) do |client, request|
    Process.setproctitle('quorate-puppet run')
    while request
      run = Run.new(holder, request)
      Forks.answer(client, Ok: run.package? ? run.result : Forks.cancellable(client) { run.result })
      Log.entries.clear
      request = Forks.request(client)
    end
  end
end

control = UNIXSocket.for_fd($stdin.dup.tap { _1.autoclose = false }.fileno)
$stdin.reopen(File::NULL)
Process.setproctitle('quorate-puppet base')
begin
  node = Base.start
rescue StandardError, ScriptError => e
  Forks.serve(control) { raise e }
end
Process.warmup if Process.respond_to?(:warmup)
Forks.serve(control) do |client, request|
  Process.setproctitle('quorate-puppet holder')
  hold(node, client, request)&.then { serve_runs(_1, client) }
end
