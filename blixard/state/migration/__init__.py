"""Rules for migrations (`operations`) and for operations with several steps (`drain`)."""
