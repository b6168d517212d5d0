"""`berth completion`: prints the shell completion script that click generates."""

import click
from click.shell_completion import get_completion_class

_EXAMPLES = """\b
Examples:
  source <(berth completion bash)
  berth completion zsh > "${fpath[1]}/_berth"
  berth completion fish > ~/.config/fish/completions/berth.fish
"""


@click.command(epilog=_EXAMPLES)
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
@click.pass_context
def completion(context: click.Context, shell: str) -> None:
    """Print a script that completes commands and options in bash, zsh or fish."""
    completion_class = get_completion_class(shell)
    assert completion_class is not None, "click knows the three"
    root = context.find_root()
    click.echo(completion_class(root.command, {}, "berth", "_BERTH_COMPLETE").source())
