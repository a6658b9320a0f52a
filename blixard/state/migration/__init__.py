"""Rules for migrations (`operations`), batch operations (`drain`) and load `balancing`."""
